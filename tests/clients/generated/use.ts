// Asks the service by the client that @hey-api/openapi-ts made of its document (`generated`): node use.js URL
import { createClient } from './generated/client/index.js';
import { check, claim, claimBatch, complete } from './generated/index.js';

declare const process: { argv: string[] };

function expect(expected: unknown, actual: unknown): void {
    if (JSON.stringify(actual) !== JSON.stringify(expected)) throw new Error(`expected ${JSON.stringify(expected)}, got ${JSON.stringify(actual)}`);
}

async function main(): Promise<void> {
    const client = createClient({ baseUrl: process.argv[2], throwOnError: true });
    const path = { topic: 'default' };
    const key = `eu:${crypto.randomUUID()}`;

    expect('first', (await check({ client, path, body: { key: `${key}/checked` }, throwOnError: true })).data.verdict);

    const { data: granted } = await claim({ client, path, body: { key }, throwOnError: true });
    const end = { claim_token: granted.claim_token ?? '', outcome: 'succeeded' as const };
    expect('done', (await complete({ client, body: end, throwOnError: true })).data.state);

    const items = [{ key }, { key: '' }, { key: `${key}/2` }];
    const { data: batch } = await claimBatch({ client, path, body: { items }, throwOnError: true });
    expect(['duplicate', 'invalid-field', 'first'], batch.results.map(item => ('problem' in item ? item.problem.code : item.verdict)));
}

void main();
