import { Comparisons } from "./comparisons.js";
import { Connections } from "./connections.js";
import { Coordinators } from "./coordinators.js";
import { Tokens } from "./credentials.js";
import { Gatherer, MAX_GATHERED } from "./gather.js";
import { type ClientOptions, DEFAULT_TIMEOUT } from "./options.js";
import { Places } from "./places.js";
import { Scope } from "./scope.js";
import type { Semaphore } from "./semaphore.js";
import { millisecondsOf } from "./time.js";

/** Each single request in flight needs a connection of its own. Further requests of a tenant queue. */
const MAX_IN_FLIGHT = 64;

/** What a client shares with its handles for other tenants. It refers to no idle handle, so none has to be closed. */
export class Pool {
  readonly connections: Connections;
  readonly coordinators: Coordinators;
  readonly comparisons: Comparisons;
  readonly gatherer: Gatherer;
  readonly tokens: Tokens;
  readonly single = new Places(MAX_IN_FLIGHT);
  readonly gathered = new Places(MAX_GATHERED);
  /** The keys on which transactions take turns, each qualified by its tenant. */
  readonly turns = new Map<string, Semaphore>();
  /** The advice on queries that was logged already. */
  readonly advice = new Set<string>();
  /** Ends when the client is closed. */
  readonly open = new Scope();

  constructor(options: ClientOptions) {
    this.connections = new Connections(options);
    this.coordinators = new Coordinators(options, this.connections, this.open);
    this.comparisons = new Comparisons(this.connections, this.open);
    this.gatherer = new Gatherer(this.coordinators, this.connections);
    this.tokens = new Tokens(options.token, millisecondsOf(options.timeout) ?? DEFAULT_TIMEOUT);
  }
}
