// Edits that are not saved yet. The tab keeps them across other keys, reloads and new tokens, until somebody signs out.
// A draft has the editor's fields, and the text and the version that were edited.
// That of a new key belongs to the empty name.

const drafts = new Map(JSON.parse(sessionStorage.getItem('drafts')) ?? []);
let allStored = true;

const idOf = (tenant, key) => `${tenant}:${key}`;

export const draftOf = (tenant, key) => drafts.get(idOf(tenant, key));
export const hasDrafts = () => drafts.size > 0;

// setDraft keeps a draft, or without one forgets the key's.
export function setDraft(tenant, key, draft) {
  if (draft) drafts.set(idOf(tenant, key), draft);
  else drafts.delete(idOf(tenant, key));
  try {
    sessionStorage.setItem('drafts', JSON.stringify([...drafts]));
    allStored = true;
  } catch {
    sessionStorage.removeItem('drafts'); // The storage is full, and an outdated draft must not come back.
    allStored = false;
  }
}

// A page cannot tell a reload from the end of its tab, which loses the drafts.
function askBeforeLeaving(event) {
  if (hasDrafts()) event.preventDefault();
}
addEventListener('beforeunload', askBeforeLeaving);

// reloadWithDrafts loads the page again, and asks first only if that would lose a draft.
export function reloadWithDrafts() {
  if (allStored) removeEventListener('beforeunload', askBeforeLeaving);
  location.reload();
}
