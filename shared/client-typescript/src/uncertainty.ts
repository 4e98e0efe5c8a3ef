// Recognizes errors by name, code and text, which covers libraries that the client does not import.

const NOT_CONNECTED = /^(?:ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/;
const UNKNOWN_NAME_OR_CODE = [
  /timeout|timed_?out|deadline_?exceeded/i,
  /AbortError$|^(?:ABORT_ERR|ERR_CANCELED|UND_ERR_ABORTED)$/,
  /^(?:ECONNRESET|ECONNABORTED|EPIPE|ESOCKET|UND_ERR_SOCKET|ERR_STREAM_PREMATURE_CLOSE|57P01|P1008|P1017)$/,
  /connection_?(?:lost|closed)|(?:Stripe|API)ConnectionError|MongoNetworkError|SocketClosed|^ERR_HTTP2_(?:STREAM|SESSION)|^HPE_/i,
  /^(?:outcome-unknown|lease-lost)$/,
];
// pg, ioredis, axios and gRPC report some of these without a code.
const UNKNOWN_TEXT =
  /timed out|read timeout|^timeout$|DEADLINE_EXCEEDED|RST_STREAM|ECONNRESET|socket hang up|stream has been aborted|connection (?:terminated|dropped|lost|is closed)/i;

/** Returns whether the error, or one behind it, is a timeout, a cancellation or a connection lost after sending. */
export function isOutcomeUnknown(thrown: unknown): boolean {
  // A set also iterates over what is added meanwhile, and visits a cycle only once.
  const related = new Set([thrown]);
  for (const value of related) {
    if (typeof value !== 'object' || value === null) continue;
    const { name, code, message, syscall, cause, errors, original, originalError } = value as Record<string, unknown>;
    for (const other of [cause, errors, original, originalError].flat()) related.add(other);
    // An AggregateError repeats the code of its first member.
    if (name === 'AggregateError' || syscall === 'connect' || matches(NOT_CONNECTED, code)) continue;
    const labels = [name, code, value.constructor?.name];
    if (UNKNOWN_NAME_OR_CODE.some((pattern) => labels.some((label) => matches(pattern, label)))) return true;
    if (matches(UNKNOWN_TEXT, message)) return true;
  }
  return false;
}

function matches(pattern: RegExp, text: unknown): boolean {
  return typeof text === 'string' && pattern.test(text);
}
