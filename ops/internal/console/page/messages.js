// What an error means to somebody at the page, and what helps. The coordinator's messages are written for the users of
// its API. They stay where only they know the cause, as for an invalid request.
import { visible } from './dom.js';

const byReason = {
  KEY_NOT_FOUND: 'This key does not exist. It may have been deleted, or have expired.',
  QUORUM_NOT_REACHED: 'Too few storage nodes are available. Try again when they are back.',
  DEADLINE_EXCEEDED: 'The cluster has not responded in time. Try again in a moment.',
  OVERLOADED: 'The coordinator has too much work. Try again in a moment.',
  CONTENTION: 'Too many others are changing this key. Try again in a moment.',
  RATE_LIMIT_EXCEEDED: 'The tenant has reached its rate limit. Try again in a moment.',
  QUOTA_EXCEEDED: "The tenant's storage is full. Delete keys, or have an administrator raise its limit.",
  TENANT_FROZEN: 'The tenant is frozen. An administrator can unfreeze it under Tenants.',
  TENANT_CLOSED: 'The tenant is closed, usually for a restore or an undo. Try again when that has ended.',
  TENANT_NOT_FOUND: 'This tenant was not found. Check its spelling.',
  TENANT_EXISTS: 'A tenant with this name exists already. Choose another name.',
  INDEX_BUILDING: 'An index of these keys is still being built. Try again when it is usable.',
  METADATA_UNAVAILABLE: 'The metadata store is not available. Try again when it is back.',
};

// messageOf returns the text for the body of a failed response.
export function messageOf({ reason, fields, message, error }) {
  if (reason !== 'NOT_UNIQUE') return byReason[reason] ?? message ?? error;
  const names = fields.map(visible).join(' and ');
  return `Another key has the same ${names}, which must be unique. Choose another value, or change that key first.`;
}
