// Routes REST calls, and owns the clock. It is a port of the Python client's engine, and tests/clients/conformance
// compares both with the real service.
import { randomInt } from 'node:crypto';
import { now, sleep, type Signal } from '../timing.js';
import { decide, decideBatch, parseRequest, type Call } from './claims.js';
import { end, type Operation } from './endings.js';
import { parseBatch } from './fields.js';
import { endClaim, lastForgotten, lookUp } from './operators.js';
import { getTopic, putTopic } from './policies.js';
import { invalid, itemResult, Rejection, unsupported, type Body } from './rejection.js';
import { Topic } from './topic.js';

export class Engine {
  private readonly topics = new Map<string, Topic>();
  private readonly generation = randomInt(1, 2 ** 23);
  // Fake timers can stop `Date`, so it only sets the clock's origin.
  private clockOffsetMs = Date.now() - now();
  private readonly waiting: (() => void)[] = [];

  advance(durationMs: number): void {
    this.clockOffsetMs += durationMs;
    this.wake();
  }

  /** Returns the status and the response. The signal ends a claim's wait. */
  async handle(method: string, path: string, body: unknown, signal?: Signal): Promise<[number, Body]> {
    try {
      return [200, await this.route(method, path, body, signal)];
    } catch (error) {
      if (error instanceof Rejection) return [error.status, error.body];
      throw error;
    } finally {
      this.wake();
    }
  }

  topic(name: string): Topic {
    if (!/^(?!(?:\.\.?|other)$)[\w.-]{1,249}$/.test(name)) {
      throw invalid('/topic', 'must have 1 to 249 characters from A-Za-z0-9._-, and not be a reserved name');
    }
    const topic = this.topics.get(name) ?? new Topic();
    this.topics.set(name, topic);
    return topic;
  }

  private route(method: string, path: string, body: unknown, signal: Signal | undefined): Body | Promise<Body> {
    const time = this.time();
    const [, operation, batch] =
      /^POST \/v1\/claims\/(complete|release|extend)(\/batch)?$/.exec(`${method} ${path}`) ?? [];
    if (operation) {
      const endOne = (item: unknown): Body => end(this.topics.values(), operation as Operation, item, time);
      return batch
        ? { results: parseBatch(body, []).items.map((item) => itemResult(() => endOne(item))) }
        : endOne(body);
    }
    const [, name = '', rest] = /^\/v1\/topics\/([^/?]+)(.*)$/.exec(path) ?? [];
    if (method === 'PUT' && rest?.startsWith('?')) return putTopic(this.topic(name), body, rest.slice(1), time);
    const call = (isCheck: boolean): Call => ({
      topic: this.topic(name),
      isCheck,
      now: time,
      generation: this.generation,
    });
    switch (`${method} ${rest}`) {
      case 'POST /checks':
      case 'POST /claims':
        return this.decideOrWait(call(rest === '/checks'), body, signal);
      case 'POST /checks/batch':
      case 'POST /claims/batch':
        return decideBatch(call(rest === '/checks/batch'), body);
      case 'POST /records/lookup':
        return lookUp(this.topic(name), body, time);
      case 'POST /records/last-forgotten':
        return lastForgotten(body);
      case 'POST /records/resolve':
      case 'POST /records/force-release':
        return endClaim(this.topic(name), body, rest === '/records/resolve', time);
      case 'PUT ':
        return putTopic(this.topic(name), body, '', time);
      case 'GET ':
        return getTopic(this.topic(name), name);
    }
    throw unsupported(`${method} ${path}`);
  }

  private async decideOrWait(call: Call, body: unknown, signal: Signal | undefined): Promise<Body> {
    const request = parseRequest(call, body);
    // `advance` does not shorten a wait, because the client measures it too.
    const deadline = now() + (request.wait_ms ?? 0);
    for (;;) {
      const answer = decide({ ...call, now: this.time() }, request);
      const leftMs = deadline - now();
      if (answer.verdict !== 'in_progress' || leftMs <= 0) return answer;
      const change = new Promise<void>((resolve) => this.waiting.push(resolve));
      await sleep(Math.min(leftMs, Number(answer.lease_ms_left)), signal, change);
      if (signal?.aborted) return answer;
    }
  }

  time(): number {
    return Math.floor(now() + this.clockOffsetMs);
  }

  private wake(): void {
    for (const resolve of this.waiting.splice(0)) resolve();
  }
}
