// Runs one handler, and decides how its claim ends, by the rules in docs/internals/client-rules.md.
import {
  DedupError,
  describe,
  failure,
  isMissingResult,
  NoEffect,
  noEffect,
  OutcomeUnknown,
  PermanentFailure,
  permanentFailure,
} from './errors.js';
import type { Lease } from './lease.js';
import { noteFor } from './note.js';
import type { Ending } from './recorder.js';
import { encode } from './results.js';
import { onAbort } from './timing.js';
import type { Outcome, Work } from './types.js';
import { isOutcomeUnknown } from './uncertainty.js';
import { awaitWork } from './unfinished.js';
import { BODY_BYTES_MAX, type Reply, type StoredResult } from './wire.js';

export interface Run<T> {
  outcome: Outcome<T>;
  /** Absent if the outcome is unknown, so that the lease expires. */
  ending?: Ending | undefined;
}

type Warn = (message: string) => void;

export interface HandlerContext {
  signal?: AbortSignal | undefined;
  warn: Warn;
  storeErrorText: boolean;
}

export async function runHandler<T>(
  handler: (work: Work) => T | PromiseLike<T>,
  grant: Reply,
  lease: Lease,
  { signal, warn, storeErrorText }: HandlerContext,
): Promise<Run<T>> {
  const controller = new AbortController();
  const unsubscribe = onAbort(signal, () => controller.abort(signal?.reason));
  lease.onLost = (error) => controller.abort(error);
  try {
    const work = newWork(grant, lease, controller);
    const value = await handler(work);
    const unfinished = await awaitWork(value, work);
    return unfinished ? { outcome: failure(unfinished) } : succeeded(value, warn);
  } catch (error) {
    if (error instanceof NoEffect && !error.reported) {
      return { outcome: noEffect(error), ending: { kind: 'no_effect', note: describe(error) } };
    }
    if (error instanceof PermanentFailure && !error.reported) {
      const outcome = permanentFailure(error.message, error);
      return { outcome, ending: { outcome: 'failed', result: tryEncode(error.message, warn) } };
    }
    const lost = lease.check();
    const outcome = failure(error === lost ? error : withoutNestedAdvice(error));
    const isUnknown = lost || signal?.aborted || isOutcomeUnknown(error);
    return isUnknown ? { outcome } : { outcome, ending: { note: noteFor(error, storeErrorText) } };
  } finally {
    lease.onLost = undefined;
    unsubscribe();
  }
}

export function succeeded<T>(value: T, warn: Warn): Run<T> {
  const result = { duplicate: false, hasValue: true, value, recorded: true };
  return { outcome: { advice: 'ack', result }, ending: { outcome: 'succeeded', result: tryEncode(value, warn) } };
}

function newWork(grant: Reply, lease: Lease, controller: AbortController): Work {
  const { key = '', fence = '', attempt = 1, previous, certainty } = grant;
  return {
    key,
    fence,
    attempt,
    previous,
    provisional: certainty === 'provisional',
    // Node creates the signal on first use, which is slow.
    get signal() {
      return controller.signal;
    },
    throwIfLost() {
      const error = lease.check();
      if (error) throw error;
    },
  };
}

/** The error of a nested call describes another key. Its advice does not apply to this message. */
function withoutNestedAdvice(error: unknown): unknown {
  if (!(error instanceof DedupError) || error instanceof OutcomeUnknown) return error;
  // A missing result never returns, so every retry would stop at the same step.
  const isFinal = isMissingResult(error) || (error.code === 'handler-failed' && error.advice === 'dead_letter');
  const details = { cause: error, handlerRan: true, advice: isFinal ? 'dead_letter' : 'hold' } as const;
  return new DedupError('handler-failed', `the handler threw ${describe(error)}`, details);
}

function tryEncode(value: unknown, warn: Warn): StoredResult | undefined {
  let reason = 'it is too large';
  try {
    const stored = encode(value);
    // A server may reset the connection instead of rejecting such a request.
    if (fitsInRequest(stored)) return stored;
  } catch (error) {
    // Other errors may quote the result.
    reason = error instanceof DedupError ? error.message : 'it is not plain data';
  }
  warn(`duplicates will not get a handler's result, because ${reason}; return small, plain data or nothing`);
  return undefined;
}

function fitsInRequest(stored: StoredResult): boolean {
  // JSON needs at most six bytes for a character, so only a very long result must be serialized to know its size.
  const { length } = stored.body ?? stored.body_base64 ?? '';
  return length < BODY_BYTES_MAX / 8 || Buffer.byteLength(JSON.stringify(stored)) < BODY_BYTES_MAX;
}
