import type { MessagePort } from 'node:worker_threads';
import type { SegmentSource } from '@quarry/content';
import { endpointsOf } from './data-addresses.ts';
import { openLibp2p } from './run-job.ts';
import type { ClientDeps, ClientState } from './run-job.ts';
import type { JobResult, ReceiveJob } from './thread-protocol.ts';
import type { ProbeResult } from './transfer-service.ts';

/** How long a probe waits for a libp2p stream to open. */
const PROBE_OPEN_MS = 3000;

/** Probes a source on its data port, falling back to libp2p. See `TransferService.probe`. */
export async function probeSource(
  deps: ClientDeps,
  state: ClientState,
  source: SegmentSource,
  signal: AbortSignal,
): Promise<ProbeResult> {
  const { peer } = source;
  const run = (route: ReceiveJob['route'], port?: MessagePort): Promise<JobResult['outcome']> => {
    const id = (state.lastId += 1);
    const thread = deps.threads.first();
    return new Promise<JobResult['outcome']>((resolve) => {
      state.jobs.set(id, { thread, finish: ({ outcome }) => resolve(outcome) });
      thread.send({ kind: 'probe', job: { id, peer, route } }, port);
    }).finally(() => state.jobs.delete(id));
  };
  if (signal.aborted) return 'unknown';
  const endpoints = endpointsOf(source, deps.network.hostOf(peer));
  let outcome = endpoints.length > 0 ? await run(endpoints) : 'unreachable';
  if (outcome === 'complete') return 'ok';
  if (outcome === 'unreachable') {
    const timeout = new AbortController();
    const cancel = deps.clock.after(PROBE_OPEN_MS, () => timeout.abort());
    const port = await openLibp2p(deps, source, AbortSignal.any([signal, timeout.signal])).finally(cancel);
    if (signal.aborted) port?.close();
    else if (port) outcome = await run(port, port);
  }
  if (outcome === 'complete') return endpoints.length > 0 ? 'fallback' : 'ok';
  if (outcome === 'absent') return 'stalled';
  return outcome === 'unreachable' ? outcome : 'unknown';
}
