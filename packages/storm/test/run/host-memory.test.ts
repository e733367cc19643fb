import { startProcess } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { measureHostMemory, sumOfPeaks } from '../../src/run/host-memory.ts';

test('counts shared program pages once when summing peak memory', () => {
  const peaks = [
    { peakRssMiB: 180, programMiB: 60 },
    { peakRssMiB: 90, programMiB: 50 },
  ];
  expect(sumOfPeaks(peaks)).toBe(120 + 40 + 60);
});

test('sums the peak memory of all processes on a host, including memory that was freed, and ignores other machines', async () => {
  const script = 'Buffer.alloc(64 * 2 ** 20, 1).buffer.transfer(0); console.log("freed"); process.stdin.resume()';
  const [a = 0, b = 0] = await Promise.all(
    ['a', 'b'].map(async (name) => {
      const running = startProcess(name, [process.execPath, '-e', script]);
      onTestFinished(() => running.kill());
      await running.findLine(() => true);
      return running.pid;
    }),
  );
  const withSecondOn = (host: number | undefined): Promise<number> =>
    measureHostMemory([
      { pid: a, host: 0 },
      { pid: b, host },
    ]);
  const together = await withSecondOn(0);
  for (const host of [1, undefined]) expect(together - (await withSecondOn(host))).toBeGreaterThan(50);
});
