// What the token may do with keys. The coordinator enforces that; the page only avoids asking in vain.

let grants = [];

export function useGrants(all) {
  grants = all;
}

export const grantsOf = (tenant) => grants.filter((g) => g.tenant === tenant || g.tenant === '*');
export const mayRead = (tenant, prefix) => grantsOf(tenant).some((g) => prefix.startsWith(g.prefix));
export const mayWrite = (tenant, key) => grantsOf(tenant).some((g) => g.write && key.startsWith(g.prefix));

// grantedBelow returns the granted prefixes that begin with a prefix, unless the token may read all of that.
export function grantedBelow(tenant, prefix) {
  if (mayRead(tenant, prefix)) return [];
  return [...new Set(grantsOf(tenant).map((g) => g.prefix))].filter((p) => p.startsWith(prefix)).sort();
}
