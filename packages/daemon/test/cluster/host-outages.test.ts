import { expect, test } from 'vitest';
import { findOutages, outageFindings } from '../../src/cluster/host-outages.ts';
import { memberOf } from '../support/member.ts';

const named = (peer: string, host: string) => ({ ...memberOf(peer), host });

test('100 offline hosts produce one short warning, which names the first ten', () => {
  const names = Array.from({ length: 100 }, (_, index) => `compute-${index + 1}`);
  const outages = findOutages({
    waiting: [],
    connected: [],
    absent: names.toReversed().map((name) => named(`id-${name}`, name)),
  });
  const problem = '100 hosts are offline, so Nova on those hosts receives no images from the cluster';
  expect(outageFindings(outages)).toMatchObject([
    { message: `${problem}: ${names.slice(0, 10).join(', ')} and 90 more`, hosts: names.map((host) => ({ host })) },
  ]);
});

test("the warning for a reinstalled host's old entry includes the peer ID that is needed to remove it", () => {
  const outages = findOutages({ waiting: [], connected: [named('new', 'c1')], absent: [named('old', 'c1')] });
  expect(outageFindings(outages)).toMatchObject([
    { message: expect.stringMatching(/: c1 \(old\)$/), advice: expect.stringContaining('use its peer ID') },
  ]);
});
