// Ends claims, and retries in the background what the caller cannot wait for.
import { DedupError } from './errors.js';
import { now } from './timing.js';
import type { Call, Transport } from './transport.js';
import { isTemporary, localProblem, type Item, type Problem, type StoredResult } from './wire.js';

const SHORT_DEADLINE_MS = 5000;
const RETRY_INTERVAL_MS = 1000;
const RETRY_FOR_MS = 600_000;
const UNRECORDED_MAX = 10_000;

export type Ending =
  { outcome: 'succeeded' | 'failed'; result: StoredResult | undefined } | { outcome?: never; note: string };
export const NOT_STARTED: Ending = { note: 'the handler did not start' };

export interface Completion {
  /** The topic, group and key. */
  identity: string;
  item: Item;
  giveUpAt?: number;
}

export class Recorder {
  private readonly unrecorded = new Map<string, Completion>();
  private readonly withdrawals = new Set<Promise<void>>();
  private timer: NodeJS.Timeout | undefined;
  private closed = false;

  constructor(
    private readonly transport: Transport,
    private readonly warn: (message: string) => void,
  ) {}

  /** Returns each completion's problem, if any. */
  async complete(completions: Completion[], call: Call): Promise<(Problem | undefined)[]> {
    const problems = await this.end(
      'complete',
      completions.map(({ item }) => item),
      call,
    );
    completions.forEach((completion, index) => this.track(completion, problems[index]));
    this.scheduleRetry();
    return problems;
  }

  async release(items: Item[], trace: Call['trace']): Promise<void> {
    const problems = await this.end('release', items, { trace, deadlineMs: SHORT_DEADLINE_MS });
    const problem = problems.find((problem) => problem && problem.code !== 'lease-lost');
    if (problem) this.warn(`a key could not be released (${problem.code}), so its lease will expire`);
  }

  /** Releases claims that may have been granted. Only repeating the request reveals the claim token. */
  withdraw(path: string, claims: Item[], trace: Call['trace']): void {
    const withdrawal = this.transport
      .post(path, claims, { trace, deadlineMs: SHORT_DEADLINE_MS })
      .then(async (replies) => {
        await this.release(
          replies.flatMap(({ claim_token }) => (claim_token ? { claim_token, ...NOT_STARTED } : [])),
          trace,
        );
        this.withdrawals.delete(withdrawal);
      });
    this.withdrawals.add(withdrawal);
  }

  /** Returns a problem if the keys must not be claimed. A claim could take over this client's own finished work. */
  async admit(identities: string[], call: Call): Promise<Problem | undefined> {
    if (this.closed) return localProblem('client-closed', 'close() was called');
    if (this.unrecorded.size === 0) return undefined;
    await this.complete(
      identities.flatMap((identity) => this.unrecorded.get(identity) ?? []),
      call,
    );
    const isBlocked = this.unrecorded.size >= UNRECORDED_MAX || identities.some((id) => this.unrecorded.has(id));
    return isBlocked ? localProblem('completions-pending', 'earlier completions must be recorded first') : undefined;
  }

  async close(): Promise<void> {
    this.closed = true;
    clearTimeout(this.timer);
    await Promise.all([...this.withdrawals, this.complete([...this.unrecorded.values()], {})]);
    if (this.unrecorded.size === 0) return;
    const message = `${this.unrecorded.size} completions were not recorded; duplicates may run their handlers again`;
    throw new DedupError('completions-pending', message);
  }

  /** Repeats a request without a result or note that the service rejects, so that the claim still ends. */
  private async end(action: 'complete' | 'release', items: Item[], call: Call): Promise<(Problem | undefined)[]> {
    const replies = await this.transport.post(`/v1/claims/${action}`, items, call);
    const rejected: number[] = [];
    const problems = replies.map(({ problem, result_reason }, index) => {
      const { result, note } = items[index]!;
      const isRejected = problem && !canSucceedLater(problem) && problem.status !== 409;
      if (isRejected && (result ?? note) !== undefined) rejected.push(index);
      if (result && (isRejected || result_reason === 'too-large')) {
        this.warn(
          `duplicates will not get a handler's result, because the service rejected it (${problem?.code ?? result_reason})`,
        );
      }
      return problem;
    });
    if (rejected.length === 0) return problems;
    const retried = await this.end(
      action,
      rejected.map((index) => ({ ...items[index], result: undefined, note: undefined })),
      call,
    );
    rejected.forEach((index, position) => (problems[index] = retried[position]));
    return problems;
  }

  private track(completion: Completion, problem: Problem | undefined): void {
    const { identity, giveUpAt } = completion;
    if (problem && canSucceedLater(problem) && now() < (giveUpAt ?? Infinity)) {
      if (giveUpAt !== undefined) return;
      if (this.unrecorded.size === 0) this.warn(`a handler finished, but its completion is delayed (${problem.code})`);
      this.unrecorded.set(identity, { ...completion, giveUpAt: now() + RETRY_FOR_MS });
      return;
    }
    if (giveUpAt !== undefined) this.unrecorded.delete(identity);
    if (problem && problem.code !== 'already-completed') {
      this.warn(
        `a handler finished, but its completion was not recorded (${problem.code}); a duplicate may run it again`,
      );
    }
  }

  // The timer keeps the process alive, because an exit would lose the completions.
  private scheduleRetry(): void {
    if (this.unrecorded.size === 0 || this.closed) return;
    this.timer ??= setTimeout(() => {
      void this.complete([...this.unrecorded.values()], { deadlineMs: SHORT_DEADLINE_MS }).then(() => {
        this.timer = undefined;
        this.scheduleRetry();
      });
    }, RETRY_INTERVAL_MS);
  }
}

function canSucceedLater(problem: Problem): boolean {
  return isTemporary(problem) || problem.status === 401;
}
