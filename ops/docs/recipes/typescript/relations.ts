// Users and their favourite articles: a many-to-many relation with one key for each pair.
import { type Client, keyPrefix, makeKey } from "pairdb";

export type Article = { title: string; favorites: number };
export type Favorite = { user: string; article: string };

export async function setUp(db: Client): Promise<void> {
  await db.createIndex("favorite/", ["article"]);
}

/** Fails with CONDITION_NOT_MET if it would change the total of an article that does not exist. */
export async function setFavorite(db: Client, user: string, article: string, wanted: boolean): Promise<void> {
  const key = makeKey("favorite", user, article);
  await db.transact(async (tx) => {
    const exists = (await tx.get(key)) !== undefined;
    if (exists === wanted) return;
    if (wanted) tx.put(key, { user, article });
    else tx.delete(key);
    tx.patch<Article>(makeKey("article", article), { add: { favorites: wanted ? 1 : -1 } });
  });
}

export async function deleteArticle(db: Client, article: string): Promise<void> {
  await db.delete(makeKey("article", article));
  let cursor: string | undefined;
  do {
    const page = await db.queryPage<Favorite>({ prefix: "favorite/", where: { article }, limit: 500, cursor });
    await db.deleteMany(page.entries.map((entry) => entry.key));
    cursor = page.cursor;
  } while (cursor);
}

export async function exportUser(db: Client, user: string) {
  const own = await db.transact(async (tx) => ({
    profile: await tx.get(makeKey("user", user)),
    favorites: await tx.range({ prefix: keyPrefix("favorite", user) }),
  }));
  const articles = await db.getMany(own.favorites.map((entry) => makeKey("article", entry.json<Favorite>().article)));
  const titles = [...articles.values()].map((entry) => entry.json<Article>().title);
  return { profile: own.profile?.json(), favorites: titles };
}
