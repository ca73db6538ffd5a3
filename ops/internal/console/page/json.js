// JSON with indentation and colours. The text is never decoded and encoded again, which would round large numbers.
import { element } from './dom.js';

const maxDepth = 40;

export function isJSON(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

// tokensOf cuts valid JSON into its tokens. An empty object or array is one token.
export const tokensOf = (text) => text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[\w.+-]+|\S/g);

// formatJSON returns the formatted text as elements, or undefined unless it is a JSON object or array.
export function formatJSON(text) {
  if (!/^\s*[{[]/.test(text) || !isJSON(text)) return undefined;
  const out = new DocumentFragment(), tokens = tokensOf(text);
  let depth = 0;
  const newLine = (by) => {
    depth += by;
    return `\n${'  '.repeat(Math.min(depth, maxDepth))}`;
  };
  tokens.forEach((token, i) => {
    const kind = tokens[i + 1] === ':' ? 'name' : token[0] === '"' ? 'string' : 'literal';
    if (token === '{' || token === '[') out.append(token + newLine(1));
    else if (token === '}' || token === ']') out.append(newLine(-1) + token);
    else if (token === ',') out.append(token + newLine(0));
    else if (token === ':') out.append(': ');
    else out.append(element('span', { class: `json-${kind}` }, token));
  });
  return out;
}
