// Runs one handler, and decides how its claim ends, by the rules in docs/reference/handler-outcomes.md.
import { types } from 'node:util';
import { DedupError, describe, failure, OutcomeUnknown, PermanentFailure } from './errors.js';
import type { Lease } from './lease.js';
import type { Ending } from './recorder.js';
import { encode } from './results.js';
import { onAbort } from './timing.js';
import type { Outcome, Work } from './types.js';
import { isOutcomeUnknown } from './uncertainty.js';
import { BODY_BYTES_MAX, type Reply, type StoredResult } from './wire.js';

export interface Run<T> {
  outcome: Outcome<T>;
  /** Absent if the outcome is unknown, so that the lease expires. */
  ending?: Ending | undefined;
}

type Warn = (message: string) => void;

export async function runHandler<T>(
  handler: (work: Work) => T | PromiseLike<T>,
  grant: Reply,
  lease: Lease,
  signal: AbortSignal | undefined,
  warn: Warn,
): Promise<Run<T>> {
  const controller = new AbortController();
  const unsubscribe = onAbort(signal, () => controller.abort(signal?.reason));
  lease.onLost = (error) => controller.abort(error);
  const release = (error: unknown): Ending | undefined =>
    lease.check() || signal?.aborted || isOutcomeUnknown(error) ? undefined : { note: describe(error) };
  try {
    const value = await handler(new HandlerWork(grant, lease, controller));
    // The work of `items.map(async ...)` is still running.
    if (Array.isArray(value) && value.some(types.isPromise)) await awaitAll(value);
    const lazy = lazyKind(value);
    if (lazy) {
      const message = `the handler returned ${lazy}; consume it in the handler and return its data`;
      const error = new DedupError('not-a-result', message, { advice: 'stop', handlerRan: true });
      // A stream may be the response to an effect that has already happened.
      return { outcome: failure(error), ending: lazy === 'a stream' ? undefined : release(error) };
    }
    const result = { duplicate: false, hasValue: true, value, recorded: true };
    return { outcome: { advice: 'ack', result }, ending: { outcome: 'succeeded', result: tryEncode(value, warn) } };
  } catch (error) {
    if (error instanceof PermanentFailure) {
      return { outcome: failure(error), ending: { outcome: 'failed', result: tryEncode(error.message, warn) } };
    }
    return { outcome: failure(error === lease.check() ? error : withoutNestedAdvice(error)), ending: release(error) };
  } finally {
    lease.onLost = undefined;
    unsubscribe();
  }
}

class HandlerWork implements Work {
  readonly key: string;
  readonly fence: string;
  readonly attempt: number;
  readonly provisional: boolean;
  readonly previous: Work['previous'];
  readonly throwIfLost: () => void;
  readonly #controller: AbortController;

  constructor(grant: Reply, lease: Lease, controller: AbortController) {
    ({ key: this.key = '', fence: this.fence = '', attempt: this.attempt = 1, previous: this.previous } = grant);
    this.provisional = grant.certainty === 'provisional';
    this.#controller = controller;
    this.throwIfLost = () => {
      const error = lease.check();
      if (error) throw error;
    };
  }

  // Node creates the signal on first use, which is slow.
  get signal(): AbortSignal {
    return this.#controller.signal;
  }
}

async function awaitAll(promises: unknown[]): Promise<void> {
  const rejected = (await Promise.allSettled(promises)).filter((settled) => settled.status === 'rejected');
  if (rejected.length > 0)
    throw new AggregateError(
      rejected.map(({ reason }): unknown => reason),
      'a returned promise was rejected',
    );
}

function lazyKind(value: unknown): 'a generator' | 'an observable' | 'a stream' | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  if (types.isGeneratorObject(value)) return 'a generator';
  const { subscribe, pipe, pipeTo, readable } = value as Record<string, unknown>;
  if (typeof pipe === 'function' && typeof subscribe === 'function') return 'an observable';
  return typeof pipeTo === 'function' || (typeof pipe === 'function' && readable) ? 'a stream' : undefined;
}

/** The error of a nested call describes another key. Its advice could acknowledge this unfinished message. */
function withoutNestedAdvice(error: unknown): unknown {
  if (!(error instanceof DedupError) || error instanceof OutcomeUnknown) return error;
  return new DedupError('handler-failed', `the handler threw ${describe(error)}`, { cause: error, handlerRan: true });
}

function tryEncode(value: unknown, warn: Warn): StoredResult | undefined {
  let reason = 'it is too large';
  try {
    const stored = encode(value);
    // A server may reset the connection instead of rejecting such a request.
    if (Buffer.byteLength(JSON.stringify(stored)) < BODY_BYTES_MAX) return stored;
  } catch (error) {
    // Other errors may quote the result.
    reason = error instanceof DedupError ? error.message : 'it is not plain data';
  }
  warn(`duplicates will not get a handler's result, because ${reason}`);
  return undefined;
}
