// Measures the memory used by the chunk lists of one large image. The digests are synthetic, and no image data is
// written.
import { join } from 'node:path';
import { limits } from '@quarry/content';
import { daemonEnvironment, daemonFlags, runToEnd } from '@quarry/rig';
import { formatBytes } from '@quarry/runtime';
import type { Bench } from '../bench.ts';
import type { StepStats } from './steps.ts';

export const chunks: Bench = {
  about: 'memory used by the chunk lists of one large image, excluding its data',
  parts: [],
  sizeBytes: 64 * 2 ** 30,
  async run({ directory, sizeBytes, signal }) {
    const chunkCount = Math.ceil(sizeBytes / limits.fixedChunkBytes);
    const node = [process.execPath, ...daemonFlags, '--conditions=source', '--expose-gc'];
    const command = [...node, join(import.meta.dirname, 'steps.ts'), directory, String(chunkCount)];
    const variables = Object.entries(daemonEnvironment).map(([name, value]) => `${name}=${value}`);
    const { stdout } = await runToEnd(command, { signal, prefix: ['env', ...variables] });
    const steps = JSON.parse(stdout) as readonly StepStats[];
    const rows = [
      [`${chunkCount} chunks`, 'CPU s', 'peak', 'live objects'],
      ...steps.map(({ name, cpuSeconds, peakBytes, liveBytes }) => [
        name,
        cpuSeconds.toFixed(1),
        formatBytes(peakBytes),
        formatBytes(liveBytes),
      ]),
    ];
    const lines = rows.map(
      ([name = '', ...cells]) => name.padEnd(24) + cells.map((cell) => cell.padStart(14)).join(''),
    );
    return { text: lines.join('\n'), stats: { runs: 1, chunkCount, steps } };
  },
};
