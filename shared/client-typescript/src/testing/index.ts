// The entry point `dedup-client/testing`. Production code never imports it.
import { Client, DedupError } from 'dedup-client';
import type { Connection, Response } from '../endpoint.js';
import { invalidArgument, rejectUnknownFields } from '../errors.js';
import { encode } from '../results.js';
import { ATTACH, type Attach } from '../stand-in.js';
import type { Signal } from '../timing.js';
import type { Problem } from '../wire.js';
import { Engine } from './engine.js';
import { DAY_MS } from './fields.js';
import { putTopic } from './policies.js';
import { Rejection, type Body } from './rejection.js';

const POLICY_FIELDS = ['windowMs', 'leaseMs', 'leaseMaxMs', 'maxAttempts', 'onFailure'];

/** The settings of a topic. Except for the window, their defaults are the service's. */
export interface TopicPolicy {
  /** How long keys are stored. Defaults to a day. */
  windowMs?: number | 'forever' | undefined;
  leaseMs?: number | undefined;
  leaseMaxMs?: number | undefined;
  maxAttempts?: number | undefined;
  onFailure?: 'retry' | 'hold' | undefined;
}

/** The options of `InMemoryDedup.resolve`. */
export interface ResolveOptions {
  group?: string | undefined;
  /** Defaults to the fence of the current attempt. With it, a repeated call changes nothing, and a late call rejects. */
  fence?: string | undefined;
  /** Resolves the key even if the lease of its owner or verifier is active. */
  force?: boolean | undefined;
  /** The value that duplicates receive, as if the handler had returned it. */
  result?: unknown;
}

/** A response of the REST API. */
export interface RestResponse {
  status: number;
  body: Record<string, unknown>;
}

/**
 * An in-memory stand-in for the service, below the real client. Create one for each test.
 *
 * It opens no socket and starts no thread, so it needs no cleanup. A call that needs any other feature of the service
 * rejects with the code `unsupported-in-memory`.
 *
 * If a test leaves a call waiting for a blocked key, end it with `client.close()`, or the runner cannot exit. Tests that run
 * concurrently cannot share a client, so pass each one's `dedup.client` to the code that it tests.
 */
export class InMemoryDedup {
  /** A client of this stand-in, for code that takes its client as an argument. */
  readonly client = new Client({ url: 'http://in-memory.invalid' });
  readonly #engine = new Engine();
  readonly #detachers: (() => void)[] = [];
  readonly #connection: Connection = {
    failedAt: -Infinity,
    disconnect() {},
    request: async ({ path, body, signal }): Promise<Response> => {
      const response = await this.#exchange(body ? 'POST' : 'GET', path, body, signal);
      return response.status === 200 ? response.body : { problem: response.body as unknown as Problem };
    },
  };

  constructor() {
    this.#connect(this.client);
  }

  /**
   * Sends an existing client's later calls to this stand-in, including those of `idempotent` functions that already hold
   * it. The client leaves any earlier stand-in, and is open again if that test closed it.
   */
  attach(client: Client): this {
    this.#detachers.push(this.#connect(client));
    return this;
  }

  /** Returns the attached clients to their real service. Only a later test that needs that service must call it. */
  detach(): void {
    for (const detach of this.#detachers.splice(0)) detach();
  }

  /** Declares a topic's policy, before the topic's first use. A topic with the default policy needs no declaration. */
  topic(name: string, policy: TopicPolicy): this {
    rejectUnknownFields('the policy', policy, POLICY_FIELDS);
    const fields = Object.entries(policy).map(([field, value]): [string, unknown] => [snakeCase(field), value]);
    const body = { ...Object.fromEntries(fields), window_ms: policy.windowMs ?? DAY_MS };
    try {
      putTopic(this.#engine.topic(name), body, '', this.#engine.time());
    } catch (error) {
      throw error instanceof Rejection ? errorOf(error.body) : error;
    }
    return this;
  }

  /** Moves the clock forward, so that leases and windows end. The clock runs with real time, and ignores fake timers. */
  advance(durationMs: number): void {
    if (!Number.isFinite(durationMs) || durationMs < 0) throw invalidArgument('advance takes 0 or more milliseconds');
    this.#engine.advance(durationMs);
  }

  /** Resolves an unfinished key, as an operator does with `dedup keys resolve`. Rejects if there is none. */
  async resolve(
    topic: string,
    key: string,
    outcome: 'retry' | 'succeeded' | 'failed',
    options: ResolveOptions = {},
  ): Promise<void> {
    rejectUnknownFields('options', options, ['group', 'fence', 'force', 'result']);
    const result = 'result' in options ? encode(options.result) : undefined;
    const fence = options.fence ?? (await this.#currentFence(topic, key, options.group));
    const request = { key, ...options, fence, result, as: outcome, reason: 'resolved by a test' };
    const { status, body } = await this.request('POST', `/v1/topics/${topic}/records/resolve`, request);
    if (status !== 200) throw errorOf(body);
  }

  /** Makes a call of the REST API, for example to look up a key, or to claim one like a worker that then crashes. */
  request(method: string, path: string, body?: unknown): Promise<RestResponse> {
    return this.#exchange(method, path, JSON.stringify(body));
  }

  async #currentFence(topic: string, key: string, group: string | undefined): Promise<string | undefined> {
    const { body } = await this.request('POST', `/v1/topics/${topic}/records/lookup`, { key, group });
    return (body as { home?: { record?: { fence: string } } }).home?.record?.fence;
  }

  #connect(client: Client): () => void {
    const attach = (Object(client) as { [ATTACH]?: Attach })[ATTACH];
    if (!attach) throw invalidArgument('attach takes a Client from the same version of dedup-client');
    return attach.call(client, this.#connection);
  }

  /** As JSON text, neither the request nor the response shares memory with the stored records. */
  async #exchange(method: string, path: string, json: string | undefined, signal?: Signal): Promise<RestResponse> {
    const [status, body] = await this.#engine.handle(method, path, json && JSON.parse(json), signal);
    return { status, body: JSON.parse(JSON.stringify(body)) as Record<string, unknown> };
  }
}

function errorOf({ code, detail }: Body): DedupError {
  return new DedupError(String(code), String(detail), { advice: 'stop' });
}

function snakeCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}
