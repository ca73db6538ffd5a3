/** Returns the built-in type of a value. Unlike `instanceof`, that also works across realms, as under Jest. */
export const tagOf = (value: unknown) => Object.prototype.toString.call(value).slice(8, -1);
