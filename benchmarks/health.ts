// Measures `quarry status` on a seeder with 1,000 hosts, and the CPU time that their problem reports cost the tracker.
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { certify, createIdentity, parseClusterKey } from '@quarry/network';
import { createCluster, runToEnd } from '@quarry/rig';
import { createLifecycle, createSemaphore, systemClock as clock, systemRandom } from '@quarry/runtime';
import { problemChannel } from '../packages/daemon/src/cluster/problem-messages.ts';
import { median, type Bench } from './bench.ts';
import { installedBuild, NO_RAW_IMAGES } from './installed-build.ts';
import { startScriptedHost } from './tracker/scripted-host.ts';

const HOSTS = 1000;
const MAX_CONCURRENT_STARTS = 16;
const PERIOD_MS = 10_000;

export const health: Bench = {
  about: `"quarry status" and the tracker's CPU time, with ${HOSTS} scripted hosts that report problems`,
  parts: [],
  async run({ directory, runs, notify, signal }) {
    const lifecycle = createLifecycle();
    try {
      const build = await installedBuild({ directory, signal });
      const cluster = await createCluster(build);
      lifecycle.onClose('the seeder', () => cluster.stop());
      const image = join(directory, 'small.img');
      await writeFile(image, 'A seeder needs an image.');
      const { process: seeder } = await cluster.startSeeder([image], [NO_RAW_IMAGES, '--drain=0s']);
      const key = parseClusterKey(await readFile(cluster.keyFile, 'utf8'));
      const counts = { messages: 0, segments: 0, lostSessions: 0 };
      const start = async (name: string) => {
        const credentials = await certify(await createIdentity(systemRandom), { role: 'node', name, zone: '' }, key);
        const host = await startScriptedHost({ credentials, address: seeder.address, counts });
        lifecycle.onClose(name, () => host.close());
        return host;
      };
      const timeStatus = async () => {
        const seconds: number[] = [];
        let output = '';
        for (let run = 0; run < runs; run += 1) {
          const beganMs = clock.now();
          output = (await runToEnd([process.execPath, build.script, 'status', `--socket=${seeder.socket}`], { signal }))
            .stdout;
          seconds.push((clock.now() - beganMs) / 1000);
        }
        return { seconds, output };
      };
      const alone = median((await timeStatus()).seconds);
      notify(`connecting ${HOSTS} hosts`);
      const slots = createSemaphore(MAX_CONCURRENT_STARTS);
      const hosts = await Promise.all(
        Array.from({ length: HOSTS }, (_, at) => slots.run(() => start(`c${at}`), { signal })),
      );
      const measureCpu = async (begin = (): void => {}): Promise<number> => {
        const before = await seeder.usage();
        begin();
        await clock.sleep(PERIOD_MS, { signal });
        return (await seeder.usage()).cpuSeconds - before.cpuSeconds;
      };
      const reportProblems = (): void =>
        hosts.forEach((host, at) => {
          const text = { message: `problem ${at} `.padEnd(150, 'x'), advice: 'fix '.padEnd(150, 'x') };
          const problems = ['writer', 'clock', 'key'].map((cause) => ({ cause, isError: false, ...text }));
          const body = problemChannel.update.encode({ problems, slowsUnshelves: true, preparesDisks: true });
          host.sendParts({ channel: problemChannel.number, body });
        });
      await measureCpu(); // lets the seeder finish the work of the joins
      const cpuSeconds = {
        before: await measureCpu(),
        during: await measureCpu(reportProblems),
        after: await measureCpu(),
      };
      const { seconds, output } = await timeStatus();
      const isGood = output.replaceAll(/\s+/g, ' ').split(`and ${HOSTS - 10} more report`).length === 4;
      const text = [
        `"quarry status" took ${median(seconds).toFixed(2)} s (at most ${Math.max(...seconds).toFixed(2)} s), and ${alone.toFixed(2)} s without hosts.`,
        `In ${PERIOD_MS / 1000} s, the seeder used ${cpuSeconds.before.toFixed(2)} s of CPU time without reports,`,
        `${cpuSeconds.during.toFixed(2)} s while every host reported three problems, and ${cpuSeconds.after.toFixed(2)} s afterward.`,
      ].join('\n');
      return { text, stats: { seconds, alone, cpuSeconds }, isGood: isGood && counts.lostSessions === 0 };
    } finally {
      await lifecycle.close();
    }
  },
};
