import { readdir } from 'node:fs/promises';
import { systemClock } from '@quarry/runtime';
import { expect, it } from 'vitest';
import { describeWithNetwork } from '../../../test/setup/describe-with-network.ts';
import { onSite } from '../src/site.ts';
import { smallStorm } from './support/small-storm.ts';

describeWithNetwork("a load test's site", () => {
  it("reports a process that fails to exit, and still returns the load test's result", async ({ signal }) => {
    const notes: string[] = [];
    const line = { note: (text: string) => void notes.push(text), draw() {}, end() {} };
    const result = await onSite(smallStorm(), { clock: systemClock, line, signal }, async ({ lifecycle }) => {
      lifecycle.onClose('the daemons', () => Promise.reject(new Error('n1 did not exit')));
      return 'the result';
    });
    expect(result).toBe('the result');
    expect(notes.join()).toContain('could not close the daemons: n1 did not exit');
    expect((await readdir('/run/netns')).filter((name) => name.startsWith(`quarry-${process.pid}.`))).toEqual([]);
  });
});
