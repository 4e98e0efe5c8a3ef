// Serves one handler on two ports: over plain HTTP for `dedup proxy`, and as a Restate service.
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import { createRequire } from 'node:module';
import { json } from 'node:stream/consumers';

// Only require searches NODE_PATH.
const restate = createRequire(import.meta.url)('@restatedev/restate-sdk');

// Random text keeps a store from compressing a large response to nothing.
const TEXT = randomBytes(20_000).toString('base64');

let calls = 0;
/** The call number makes every response unique, so that the caller can recognize a replay. */
const charge = ({ textBytes }) => ({ call: ++calls, text: TEXT.slice(0, textBytes) });

const plain = http.createServer(async (request, response) => {
  const result = request.url === '/calls' ? calls : charge(await json(request));
  response.setHeader('content-type', 'application/json').end(JSON.stringify(result));
});
// Closing an idle connection between rounds could race with the proxy's next request.
plain.keepAliveTimeout = 0;

const payments = restate.service({ name: 'payments', handlers: { charge: async (_, input) => charge(input) } });
const deployment = http2.createServer(restate.createEndpointHandler({ services: [payments] }));

const [plainPort, deploymentPort] = process.argv.slice(2).map(Number);
await once(plain.listen(plainPort, '127.0.0.1'), 'listening');
await once(deployment.listen(deploymentPort, '127.0.0.1'), 'listening');
console.log('Ready');
