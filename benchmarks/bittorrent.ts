// Runs the load tests that compare Quarry with aria2. Both end with the image in one synced file on every host.
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { loadTestCli } from '@quarry/storm';
import type { Bench } from './bench.ts';

const links = ['25Gbit/s', '1Gbit/s'];

export const bittorrent: Bench = {
  about: "one image to four hosts' disks, compared with aria2 (requires root)",
  parts: links,
  async run({ sizeBytes, runs, only, directory, signal }) {
    const json = join(directory, 'load-test.json');
    const results: object[] = [];
    let text = '';
    let isGood = true;
    const out = { write: (part: string): void => void (text += part) };
    for (const link of only.length > 0 ? only : links) {
      const options = { scenario: 'same-image', hosts: 4, link, scale: sizeBytes / 2 ** 30, runs, json };
      const args = Object.entries({ ...options, until: 'disk', against: 'aria2' }).map(
        ([name, value]) => `--${name}=${value}`,
      );
      const code = await loadTestCli(args, { out, err: process.stderr, clock: systemClock, signal });
      if (code === 0) results.push(JSON.parse(await readFile(json, 'utf8')) as object);
      else isGood = false;
    }
    return { text, stats: { results }, isGood };
  },
};
