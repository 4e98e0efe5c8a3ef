// A BullMQ worker that skips duplicate orders. See docs/guides/bullmq.md.
import { DelayedError, type Job, UnrecoverableError, Worker } from 'bullmq';
import { Client, DedupError } from 'dedup-client';
import { Redis } from 'ioredis';
import { charge, type Order } from './orders.js';

const topic = process.env.TOPIC ?? 'orders';
const lockDuration = Number(process.env.LOCK_DURATION_MS ?? 30_000);
const connection = new Redis(process.env.REDIS_URL ?? 'redis://localhost:6379', { maxRetriesPerRequest: null });
const dedup = new Client();

async function processJob(job: Job<Order>, token?: string): Promise<void> {
  try {
    const key = { key: job.data.id, sentAt: job.timestamp };
    await dedup.processOnce(topic, key, (work) => charge(job.data, work.signal), { group: 'billing' });
  } catch (error) {
    if (!(error instanceof DedupError)) throw error;
    if (error.advice === 'dead_letter') throw new UnrecoverableError(error.message);
    if (error.advice === 'stop') fail(error);
    if (error.handlerRan) throw error;
    // The handler did not run, so wait without using an attempt.
    await job.moveToDelayed(Date.now() + error.retryAfterMs, token);
    throw new DelayedError();
  }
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
  await worker.close();
  await dedup.close();
  connection.disconnect();
}

function fail(error: Error): void {
  console.error(error);
  process.exitCode = 1;
  void shutDown();
}

worker.on('error', console.error);
worker.on('failed', (job, error) => {
  console.error('job', job?.id, 'failed:', error.message);
});
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void shutDown());
