import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { handleControlRequest } from '../../packages/daemon/src/control/handle-control-request.ts';
import { createRouteTable } from '../../packages/daemon/src/control/handle-control-request.ts';
import type { ControlRoute } from '../../packages/daemon/src/control/control-call.ts';
import { securityHeaders } from '../../packages/daemon/src/control/loopback-console.ts';
import { loadPage, pageRoutes } from '../../packages/daemon/src/features/console/summaries.ts';

export interface ServedConsole {
  readonly url: string;
  close(): Promise<void>;
}

/** Serves the real console page with sample data on loopback, using the real security headers but no authentication. */
export async function serveConsole(routes: readonly ControlRoute[], port = 0): Promise<ServedConsole> {
  const table = createRouteTable([...pageRoutes(loadPage), ...routes]);
  const closing = new AbortController();
  const access = {
    headers: securityHeaders,
    admit: () => ({ via: 'socket', ownerUid: 0, claimedUser: 'tester' }) as const,
  };
  const server = createServer(
    (request, response) =>
      void handleControlRequest({ routes: table, access, closing: closing.signal }, request, response),
  );
  await new Promise<void>((resolve) => {
    server.listen(port, '127.0.0.1', resolve);
  });
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`,
    close: () =>
      new Promise((resolve) => {
        closing.abort(new Error('the test has finished'));
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
}
