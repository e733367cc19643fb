import type { IdentityClone } from '@quarry/network';
import { createVirtualClock, silentLogger as logger } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import { expect, test, vi } from 'vitest';
import { createWarnings } from '../../src/common/warnings.ts';
import { loadConfig } from '../../src/load-config.ts';
import type { Disk } from '../../src/node/open-disk.ts';
import { handleClones } from '../../src/node/handle-clones.ts';

const HOUR_MS = 3_600_000;

function findClone(role: Role, clone: IdentityClone) {
  const clock = createVirtualClock();
  const warnings = createWarnings({ logger, clock });
  const leaveCluster = vi.fn();
  const config = loadConfig({ flags: { 'node.dataDirectory': '/data' } });
  const self = { role, peer: 'twin' } as Disk['self'];
  handleClones({ config, self, warnings, logger }, leaveCluster)(clone);
  return { clock, warnings, leaveCluster };
}

test('of two nodes with the same identity, the newer one leaves the cluster and warns until it is restarted', async () => {
  const { clock, warnings, leaveCluster } = findClone('node', { isThisHost: true });
  await clock.advance(HOUR_MS);
  expect(leaveCluster).toHaveBeenCalledOnce();
  expect(warnings.all).toMatchObject([{ message: expect.stringContaining('quarry join --force') }]);
});

test('of two nodes with the same identity, the older one stays in the cluster and does not warn', () => {
  const { warnings, leaveCluster } = findClone('node', { isThisHost: false });
  expect([warnings.all, leaveCluster.mock.calls]).toEqual([[], []]);
});

test.for([false, true])(
  'a seeder with a duplicate identity stays in the cluster and warns temporarily (started later: %s)',
  async (isThisHost) => {
    const { clock, warnings, leaveCluster } = findClone('seeder', { isThisHost });
    expect(warnings.all).toMatchObject([{ message: expect.stringContaining('delete /data/identity.key') }]);
    await clock.advance(HOUR_MS);
    expect([warnings.all, leaveCluster.mock.calls]).toEqual([[], []]);
  },
);
