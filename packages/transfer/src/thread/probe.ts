import { PROBE_UNITS, probeResponseBytes, withLength } from '../blocks.ts';
import type { JobResult, ProbeJob } from '../thread-protocol.ts';
import { connectPort } from './connection.ts';
import type { ReceiverDeps } from './receiver.ts';

/** How long a probe waits for its connection, and for each response. */
const TIMEOUT_MS = 3000;

/**
 * Requests one byte and then increasingly large blocks over a new connection. A stopped peer sends nothing at all,
 * whereas a link that drops large packets delivers only the single byte.
 */
export async function probe(
  { dialer, clock }: Pick<ReceiverDeps, 'dialer' | 'clock'>,
  { peer, route }: ProbeJob,
): Promise<JobResult['outcome']> {
  const connection = 'postMessage' in route ? connectPort(route) : await dialer.dial(peer, route, TIMEOUT_MS);
  if (!connection) return 'unreachable';
  const request = (units: number): Promise<'complete' | 'absent' | 'failed'> =>
    new Promise((resolve) => {
      let bytes = 0;
      // Split the timeout into two timers, so that a process that was suspended reads its sockets before timing out.
      let cancel = clock.after(TIMEOUT_MS / 2, () => {
        cancel = clock.after(TIMEOUT_MS / 2, () => resolve(bytes === 0 ? 'absent' : 'failed'));
      });
      const end = (outcome: 'complete' | 'failed'): void => {
        cancel();
        resolve(outcome);
      };
      connection.onBytes = (_, length) => {
        bytes += length;
        if (bytes >= probeResponseBytes(units)) end('complete');
      };
      connection.onClose = () => end('failed');
      connection.stream.write(withLength(Uint8Array.of(units)));
    });
  const small = await request(0);
  let outcome: JobResult['outcome'] = small === 'absent' ? 'unreachable' : small;
  for (const units of PROBE_UNITS) if (outcome === 'complete') outcome = await request(units);
  connection.stream.destroy();
  return outcome;
}
