// A BullMQ worker that skips duplicate orders. See docs/guides/brokers.md.
import { DelayedError, type Job, UnrecoverableError, Worker } from 'bullmq';
import { Client, type FailedDelivery, followAdvice, type Work } from 'dedup-client';
import { Redis } from 'ioredis';
import { charge, type Order, orderFingerprint, remind } from './orders.js';

const topic = process.env.TOPIC ?? 'orders';
const lockDuration = Number(process.env.LOCK_DURATION_MS ?? 30_000);
const connection = new Redis(process.env.REDIS_URL ?? 'redis://localhost:6379', { maxRetriesPerRequest: null });
const dedup = new Client();

async function processJob(job: Job<Order & { remindAt?: number }>): Promise<void> {
  await runStep(job, 'billing', (work) => charge(job.data, work.signal));
  if (job.data.remindAt === undefined) return;
  // After the delay, the job starts again from the top and skips its finished steps.
  if (Date.now() < job.data.remindAt) await delayUntil(job, job.data.remindAt);
  await runStep(job, 'reminders', () => {
    remind(job.data);
  });
}

/** Returns only if the step has finished, now or earlier. Each step needs its own group. */
async function runStep(job: Job<Order>, group: string, step: (work: Work) => unknown): Promise<void> {
  // All jobs of a scheduler have the same data. Their ids have colons, which would look like a region prefix.
  const id = job.repeatJobKey ? encodeURIComponent(job.id ?? '') : job.data.id;
  const key = { key: id, fingerprint: orderFingerprint(job.data), sentAt: job.timestamp + (job.opts.delay ?? 0) };
  const hold = ({ error, handlerRan, retryAfterMs }: FailedDelivery) => {
    if (handlerRan) throw error;
    return delayUntil(job, Date.now() + retryAfterMs);
  };
  // A blocked job is delayed, which uses neither an attempt nor one of the worker's slots.
  await followAdvice(dedup.processOnce(topic, key, step, { group, whenBlocked: 'throw' }), {
    ack: () => undefined,
    hold,
    deadLetter: ({ error }) => Promise.reject(new UnrecoverableError(String(error))),
    stop: (delivery) => {
      fail(delivery.error);
      return hold(delivery);
    },
  });
}

async function delayUntil(job: Job, time: number): Promise<never> {
  await job.moveToDelayed(time, job.token);
  throw new DelayedError();
}

const worker = new Worker(topic, processJob, {
  connection,
  concurrency: 4,
  lockDuration,
  stalledInterval: lockDuration,
  // With the default of 1, a job fails when its worker crashes for the second time.
  maxStalledCount: 100,
});

async function shutDown(): Promise<void> {
  // Closing the client ends the calls that wait for it, and lets running steps finish.
  await Promise.all([dedup.close().catch(report), worker.close()]);
  connection.disconnect();
}

function report(error: unknown): void {
  console.error(error);
  process.exitCode = 1;
}

function fail(error: unknown): void {
  report(error);
  void shutDown();
}

worker.on('error', console.error);
worker.on('failed', (job, error) => {
  console.error('job', job?.id, 'failed:', error.message);
});
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void shutDown());
