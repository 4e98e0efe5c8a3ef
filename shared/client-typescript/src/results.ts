// Encodes handlers' results. A duplicate gets an equal value or an error, never an approximation.
import { types } from 'node:util';
import { deserialize, serialize } from 'node:v8';
import { DedupError, describe, permanentFailure } from './errors.js';
import { inThisRealm } from './realm.js';
import type { Outcome, Result } from './types.js';
import type { Reply, StoredResult } from './wire.js';

// The other clients use the same media types, except the last.
export const EMPTY = 'application/x-empty';
const TEXT = 'text/plain; charset=utf-8';
const BYTES = 'application/octet-stream';
const JSON_DATA = 'application/json';
const STRUCTURED = 'application/x-v8-serialized';

// Why a duplicate has no result.
const DROPPED = 'its result has expired, or was too large for the service to store or return';
const NONE =
  'the key was completed without a result: by an operator, a check, or a handler whose value the client did not store';

/** Throws if a duplicate could not get an equal value. */
export function encode(value: unknown): StoredResult {
  if (value === undefined) return { media_type: EMPTY };
  if (typeof value === 'string' && value.isWellFormed()) return { media_type: TEXT, body: value };
  if (types.isUint8Array(value)) return { media_type: BYTES, body_base64: Buffer.from(value).toString('base64') };
  if (isJson(value)) return { media_type: JSON_DATA, body: JSON.stringify(value) };
  return { media_type: STRUCTURED, body_base64: serialize(value).toString('base64') };
}

/** Returns false for values that need V8's format. Throws for class instances, which would lose their methods. */
function isJson(value: unknown): boolean {
  if (typeof value === 'number') return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
  if (typeof value !== 'object') return typeof value === 'string' || typeof value === 'boolean';
  if (value === null) return true;
  if (types.isDate(value) || types.isArrayBuffer(value) || ArrayBuffer.isView(value)) return false;
  const members = membersOf(value);
  if (!members) throw new DedupError('unencodable', `it contains an instance of ${className(value)}`);
  // Every member is visited, because a later one may throw.
  let areMembersJson = true;
  for (const member of members) if (!isJson(member)) areMembersJson = false;
  if (!areMembersJson) return false;
  return Array.isArray(value) ? Object.keys(value).length === value.length : className(value) === 'Object';
}

/** Returns what a plain object, array, map or set contains, and nothing for an instance of another class. */
export function membersOf(value: object): Iterable<unknown> | undefined {
  const name = className(value);
  if (name === 'Object') return (Object.values(value) as unknown[]).filter((member) => member !== undefined);
  // The name excludes subclasses, but a library can have its own Map.
  const isCollection = Array.isArray(value) || types.isMap(value) || types.isSet(value);
  return isCollection && ['Array', 'Map', 'Set'].includes(name) ? (value as Iterable<unknown>) : undefined;
}

/** The name of a built-in class survives minification, and is the same in another realm, as under Jest. */
function className(value: object): string {
  const prototype = Object.getPrototypeOf(value) as object | null;
  const name = prototype?.constructor?.name ?? 'Object';
  // Some iterables, such as the segments of Intl.Segmenter, have no constructor of their own.
  return name === 'Object' && prototype && Symbol.iterator in prototype ? 'Iterable' : name;
}

function bodyOf({ body = '', body_base64 }: StoredResult): Buffer {
  return body_base64 === undefined ? Buffer.from(body) : Buffer.from(body_base64, 'base64');
}

function decode(stored: StoredResult): unknown {
  const type = stored.media_type ?? '';
  if (type === EMPTY) return undefined;
  if (type === STRUCTURED) return inThisRealm(deserialize(bodyOf(stored)));
  if (/[/+]json\s*(?:;|$)/.test(type)) return parseJson(stored);
  return type === BYTES || stored.body === undefined ? bodyOf(stored) : stored.body;
}

function parseJson(stored: StoredResult): unknown {
  // A reviver could check the numbers too, but it makes parsing several times slower.
  const value: unknown = JSON.parse(stored.body ?? bodyOf(stored).toString());
  if (hasRoundedNumber(value)) throw new RangeError('the result has an integer beyond 2^53');
  return value;
}

/** A client in another language may have stored a 64-bit integer. */
function hasRoundedNumber(value: unknown): boolean {
  if (typeof value === 'number') return !isJson(value);
  if (typeof value !== 'object' || value === null) return false;
  return (Array.isArray(value) ? value : Object.values(value)).some(hasRoundedNumber);
}

/** Returns the outcome of a duplicate. */
export function replay<T>({ outcome, result: stored, result_omitted, tier }: Reply): Outcome<T> {
  if (outcome === 'failed') {
    return permanentFailure(stored ? bodyOf(stored).toString() : 'an earlier delivery failed permanently');
  }
  if (!stored) return { advice: 'ack', result: new MissingResult(result_omitted || tier === 'cold' ? DROPPED : NONE) };
  try {
    return { advice: 'ack', result: { duplicate: true, hasValue: true, value: decode(stored) as T, recorded: true } };
  } catch (cause) {
    return { advice: 'ack', result: new MissingResult(`its result is not readable (${describe(cause)})`, { cause }) };
  }
}

class MissingResult implements Result<never> {
  readonly duplicate = true;
  readonly hasValue = false;
  readonly recorded = true;

  constructor(
    private readonly reason: string,
    private readonly decodingError?: ErrorOptions,
  ) {}

  get value(): never {
    const message = `an earlier delivery succeeded, but ${this.reason}`;
    // The error skips the code that needed the value, so acknowledging the message could lose work.
    throw new DedupError('result-unavailable', message, { ...this.decodingError, advice: 'dead_letter' });
  }
}
