// Adds one job for each argument, which is an order in JSON.
import { Queue } from 'bullmq';
import { Redis } from 'ioredis';
import { parseOrder } from './orders.js';

const connection = new Redis(process.env.REDIS_URL ?? 'redis://localhost:6379');
const queue = new Queue(process.env.TOPIC ?? 'orders', { connection });
for (const json of process.argv.slice(2)) {
  await queue.add('charge', parseOrder(json), { attempts: 3, backoff: 1000 });
}
await queue.close();
await connection.quit();
