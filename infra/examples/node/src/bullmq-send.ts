// Adds one job for each argument, which is an order in JSON.
import { Queue } from 'bullmq';
import { Redis } from 'ioredis';
import { parseOrder } from './orders.js';

const connection = new Redis(process.env.REDIS_URL ?? 'redis://localhost:6379');
const queue = new Queue(process.env.TOPIC ?? 'orders', { connection });
for (const json of process.argv.slice(2)) {
  // The pauses add up to 30 seconds, so that the attempts outlast a short period of rate limiting.
  await queue.add('charge', parseOrder(json), { attempts: 5, backoff: { type: 'exponential', delay: 2000 } });
}
await queue.close();
await connection.quit();
