// Ends claims, and retries in the background what the caller cannot wait for.
import { DedupError } from './errors.js';
import { Lease } from './lease.js';
import { clearTimeout, setTimeout } from './timing.js';
import type { Call, Transport } from './transport.js';
import {
  hasClaimEnded,
  isTemporary,
  localProblem,
  type Item,
  type Problem,
  type Reply,
  type StoredResult,
} from './wire.js';

const SHORT_DEADLINE_MS = 5000;
const RETRY_INTERVAL_MS = 1000;
const RETRY_INTERVAL_MS_MAX = 5000;
const UNRECORDED_MAX = 10_000;
const UNRELEASED_MAX = 10_000;
const RELEASE_PATH = '/v1/claims/release';
const RESULT_DROPPED = "duplicates will not get a handler's result, because the service rejected it";

export type Ending =
  | { outcome: 'succeeded' | 'failed'; result: StoredResult | undefined }
  | { outcome?: never; kind?: 'not_started' | 'no_effect'; note?: string };
export const NOT_STARTED: Ending = { kind: 'not_started' };

export interface Completion {
  /** The topic, group and key. */
  identity: string;
  topic: string;
  claim: Item;
  item: Item;
  /** Renewed until the completion is recorded. */
  lease: Lease;
  isDelayed?: boolean;
}

export class Recorder {
  /** The leases that this client is renewing, by their identity. Each lease adds and removes itself. */
  readonly renewed = new Map<string, Lease>();
  private readonly unrecorded = new Set<Completion>();
  private readonly running = new Set<Promise<void>>();
  /** The releases and withdrawals that an outage has delayed, with their request paths. */
  private readonly unreleased = new Map<Item, string>();
  private timer: NodeJS.Timeout | undefined;
  private releaseTimer: NodeJS.Timeout | undefined;
  private closed = false;

  constructor(
    private readonly transport: Transport,
    private readonly warn: (message: string) => void,
  ) {}

  /** Returns each completion's problem, if any. */
  async complete(completions: Completion[], call: Call): Promise<(Problem | undefined)[]> {
    const items = completions.map(({ item }) => item);
    const problems = await this.end('complete', items, call);
    const settled = completions.filter((completion, index) => !this.retryLater(completion, problems[index]));
    Lease.stop(settled.map(({ lease }) => lease));
    this.scheduleRetry();
    return problems;
  }

  async release(items: Item[], call: Call): Promise<void> {
    const problems = await this.end('release', items, { ...call, deadlineMs: SHORT_DEADLINE_MS });
    // Under the policy `hold`, an expired lease would leave a key in doubt although its handler had no effect.
    const harmless = items.filter(({ kind }, index) => kind && problems[index] && isTemporary(problems[index]));
    this.releaseLater(RELEASE_PATH, harmless);
    const problem = problems.find((problem) => problem && problem.code !== 'lease-lost');
    // A background retry has warned already.
    if (problem && !call.singleRound)
      this.warn(`a key could not be released (${problem.code}), so its lease may expire`);
  }

  /** Releases, in the background, claims that may have been granted. */
  withdraw(path: string, claims: Item[], trace: Call['trace']): void {
    // A repeat must not start a verification. If one was granted, its key stays in doubt with or without a release.
    const repeats = claims.map((claim) => ({ ...claim, verify: undefined, verify_after_ms: undefined }));
    void this.track(this.recoverAndRelease(path, repeats, { trace }));
  }

  /** Makes `close` wait for the task. */
  track(task: Promise<void>): Promise<void> {
    this.running.add(task);
    return task.finally(() => this.running.delete(task));
  }

  /** Returns a problem if the keys must not be claimed. A claim could take over this client's own finished work. */
  async admit(identities: string[], call: Call): Promise<Problem | undefined> {
    if (this.unrecorded.size === 0) return undefined;
    const wanted = new Set(identities);
    const earlier = [...this.unrecorded].filter(({ identity }) => wanted.has(identity));
    await this.complete(earlier, call);
    const isBlocked = this.unrecorded.size >= UNRECORDED_MAX || earlier.some((one) => this.unrecorded.has(one));
    return isBlocked ? localProblem('completions-pending', 'earlier completions must be recorded first') : undefined;
  }

  /** Returns a verdict if the claim must not be sent. After an outage, it could take over this client's running work. */
  inProgress(identity: string, claim: Item): Reply | undefined {
    return this.renewed.get(identity)?.blocks(claim) ? { verdict: 'in_progress', isLocal: true } : undefined;
  }

  async close(): Promise<void> {
    while (this.running.size > 0) await Promise.allSettled(this.running);
    this.closed = true;
    clearTimeout(this.timer);
    clearTimeout(this.releaseTimer);
    await Promise.all([this.complete([...this.unrecorded], {}), this.retryReleases()]);
    if (this.unrecorded.size === 0) return;
    Lease.stop(Array.from(this.unrecorded, ({ lease }) => lease));
    const message = `${this.unrecorded.size} completions were not recorded; duplicates may run their handlers again`;
    throw new DedupError('completions-pending', message);
  }

  /** Only repeating a claim request reveals its claim token. */
  private async recoverAndRelease(path: string, claims: Item[], call: Call): Promise<void> {
    const replies = await this.transport.post(path, claims, { ...call, deadlineMs: SHORT_DEADLINE_MS });
    const unanswered = claims.filter((_, index) => replies[index]?.problem && isTemporary(replies[index].problem));
    this.releaseLater(path, unanswered);
    const releases = replies.flatMap(({ claim_token }) => (claim_token ? { claim_token, ...NOT_STARTED } : []));
    await this.release(releases, call);
  }

  private releaseLater(path: string, items: Item[]): void {
    for (const item of items.slice(0, UNRELEASED_MAX - this.unreleased.size)) this.unreleased.set(item, path);
    if (this.unreleased.size === 0 || this.closed) return;
    // Unlike a completion, a release does not keep the process alive, because losing it repeats no work.
    this.releaseTimer ??= setTimeout(() => {
      void this.track(this.retryReleases()).then(() => {
        this.releaseTimer = undefined;
        this.releaseLater(path, []);
      });
    }, RETRY_INTERVAL_MS).unref();
  }

  private async retryReleases(): Promise<void> {
    const due = [...this.unreleased];
    this.unreleased.clear();
    const call = { singleRound: true };
    const retries = Array.from(new Set(due.map(([, path]) => path)), (path) => {
      const items = due.flatMap(([item, itemPath]) => (itemPath === path ? [item] : []));
      return path === RELEASE_PATH ? this.release(items, call) : this.recoverAndRelease(path, items, call);
    });
    await Promise.all(retries);
  }

  /** Repeats a request without a result or note that the service rejects, so that the claim still ends. */
  private async end(action: 'complete' | 'release', items: Item[], call: Call): Promise<(Problem | undefined)[]> {
    const replies = await this.transport.post(`/v1/claims/${action}`, items, call);
    const problems = replies.map(({ problem }) => problem);
    const retries = replies.flatMap(({ problem, result_reason }, index) => {
      if (result_reason === 'too-large') this.warn(`${RESULT_DROPPED} (too-large)`);
      const item = problem && withoutRejectedPart(items[index]!, problem);
      return item ? { index, item, code: problem.code } : [];
    });
    if (retries.length === 0) return problems;
    const reduced = retries.map(({ item }) => item);
    const remaining = await this.end(action, reduced, call);
    retries.forEach(({ index, code }, position) => {
      problems[index] = remaining[position];
      if (action === 'complete' && !problems[index]) this.warn(`${RESULT_DROPPED} (${code})`);
    });
    return problems;
  }

  /** Returns whether the completion is queued. Even a 404 may pass, because it can come from a gateway. */
  private retryLater(completion: Completion, problem: Problem | undefined): boolean {
    if (problem && !isFinal(problem)) {
      if (completion.isDelayed) return true;
      this.warnUnrecorded(completion, `is delayed (${problem.code})`);
      const delayed = { ...completion, isDelayed: true };
      this.unrecorded.add(delayed);
      // A waiting call can finish after `close` has made its last attempt.
      if (this.closed) void this.complete([delayed], {}).then(() => Lease.stop([delayed.lease]));
      return true;
    }
    this.unrecorded.delete(completion);
    if (problem && problem.code !== 'already-completed') {
      this.warnUnrecorded(completion, `was not recorded (${problem.code}), so a duplicate may run it again`);
    }
    return false;
  }

  /** If the process exits before a retry succeeds, this line is the only record that the work is done. */
  private warnUnrecorded({ topic, claim, item }: Completion, state: string): void {
    const key = `key ${JSON.stringify(claim.key)} of topic ${topic}, group ${String(claim.group)}`;
    const remedy = `if it ends up in doubt, resolve it as ${String(item.outcome)}`;
    this.warn(`a handler finished, but its completion ${state}: ${key}; ${remedy}`);
  }

  // The timer keeps the process alive, because an exit would lose the completions.
  private scheduleRetry(delayMs = RETRY_INTERVAL_MS): void {
    if (this.unrecorded.size === 0 || this.closed) return;
    this.timer ??= setTimeout(() => {
      void this.complete([...this.unrecorded], { singleRound: true }).then(() => {
        this.timer = undefined;
        this.scheduleRetry(Math.min(2 * delayMs, RETRY_INTERVAL_MS_MAX));
      });
    }, delayMs);
  }
}

/** The service does not know a claim token after a loss of its data, for example. */
function isFinal(problem: Problem): boolean {
  return hasClaimEnded(problem) || problem.pointer === '/claim_token';
}

/** Returns nothing if a smaller request cannot help. */
function withoutRejectedPart(item: Item, problem: Problem): Item | undefined {
  if (isTemporary(problem) || [401, 404].includes(problem.status) || isFinal(problem)) return undefined;
  const field = ['result', 'note'].find((name) => item[name] !== undefined);
  return field ? { ...item, [field]: undefined } : undefined;
}
