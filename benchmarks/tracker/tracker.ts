// Measures whether one tracker on one core can serve 1,000 hosts that each download at 1 Gbit/s.
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { generateClusterKey } from '@quarry/network';
import { createSemaphore, systemClock, systemRandom } from '@quarry/runtime';
import type { Bench } from '../bench.ts';
import { credentialsOf, LINK_BYTES_PER_SECOND, packsOf, SEGMENT_BYTES, startScriptedHost } from './scripted-host.ts';
import type { Counts } from './scripted-host.ts';

const HOSTS = 1000;
const MAX_CONCURRENT_STARTS = 16;

export const tracker: Bench = {
  about: `a real tracker serving ${HOSTS} scripted hosts over libp2p, with the message rate of 1 Gbit/s downloads`,
  sizeBytes: 2 ** 32,
  parts: [],
  async run({ sizeBytes, notify, signal }) {
    const clusterKey = generateClusterKey(systemRandom);
    const child = fork(join(import.meta.dirname, 'tracker-process.ts'), { signal });
    const request = async <T>(message: object): Promise<T> => {
      child.send(message);
      return ((await once(child, 'message', { signal })) as [T])[0];
    };
    const hosts: Awaited<ReturnType<typeof startScriptedHost>>[] = [];
    try {
      const address = await request<string>({ clusterKey, sizeBytes });
      notify(`connecting ${HOSTS} hosts`);
      const counts: Counts = { messages: 0, segments: 0, lostSessions: 0 };
      const slots = createSemaphore(MAX_CONCURRENT_STARTS);
      const start = async (): Promise<void> => {
        const credentials = await credentialsOf('node', clusterKey);
        hosts.push(await startScriptedHost({ credentials, address, counts }));
      };
      await Promise.all(Array.from({ length: HOSTS }, () => slots.run(start, { signal })));
      await systemClock.sleep(3000, { signal });
      notify('starting downloads on all hosts');
      const [before, beganMs] = [await request<{ cpuMs: number }>({}), systemClock.now()];
      counts.messages = 0;
      await Promise.all(hosts.map((host) => host.download(packsOf(sizeBytes))));
      const [after, ms] = [await request<{ cpuMs: number; rssBytes: number }>({}), systemClock.now() - beganMs];
      const stats = {
        seconds: ms / 1000,
        timeOverBound: ms / 1000 / ((counts.segments * SEGMENT_BYTES) / HOSTS / LINK_BYTES_PER_SECOND),
        messagesPerSecond: Math.round((counts.messages * 1000) / ms),
        trackerCores: (after.cpuMs - before.cpuMs) / ms,
        trackerRssMiB: Math.round(after.rssBytes / 2 ** 20),
        lostSessions: counts.lostSessions,
      };
      const text = [
        `${HOSTS} hosts took ${stats.seconds.toFixed(1)} s, ${stats.timeOverBound.toFixed(2)}x the theoretical minimum.`,
        `The tracker sent and received ${stats.messagesPerSecond} messages per second.`,
        `It used ${stats.trackerCores.toFixed(2)} cores and ${stats.trackerRssMiB} MiB, and lost ${stats.lostSessions} sessions.`,
      ].join('\n');
      return { text, stats, isGood: stats.lostSessions === 0 };
    } finally {
      child.on('error', () => {}).kill();
      await Promise.all(hosts.map((host) => host.close()));
    }
  },
};
