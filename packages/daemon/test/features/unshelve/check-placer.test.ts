import { afterEach, beforeEach, expect, test } from 'vitest';
import { checkPlacer, createPlacerClient } from '../../../src/features/unshelve/placer-client.ts';
import type { PlacerStatus } from '../../../src/features/unshelve/placer/placer.ts';
import { createNovaHost } from './nova-host.ts';
import type { NovaHost } from './nova-host.ts';

const nova = { check: async () => {} };

let host: NovaHost;
beforeEach(async () => {
  host = await createNovaHost();
});
afterEach(() => host.remove());

const check = (status: Partial<PlacerStatus> = {}, instancesPath = host.nova.instancesPath) => {
  const found = { ...host.nova, problems: [], standIns: 0, ...status };
  return checkPlacer({ placer: { status: async () => found }, nova, instancesPath }, {});
};

test('the doctor finds a host that can prepare disks', async () => {
  expect(await check()).toMatchObject([{ check: 'unshelve', level: 'ok' }]);
});

test('the doctor names each reason why disks cannot be prepared', async () => {
  const problems = [{ says: 'images_type is rbd', advice: 'Use qcow2.' }];
  const findings = await check({ problems }, '/srv/nova');
  expect(findings).toMatchObject([
    { level: 'warning', says: 'unshelved instances need a full download: images_type is rbd', advice: 'Use qcow2.' },
    { level: 'warning', says: expect.stringContaining('unshelve.instancesPath is /srv/nova') },
  ]);
});

test('the doctor says how to start the placer', async () => {
  const placer = createPlacerClient({ socketPath: `${host.nova.instancesPath}/none` });
  const [finding] = await checkPlacer({ placer, nova, instancesPath: host.nova.instancesPath }, {});
  expect(finding).toMatchObject({ level: 'warning', advice: expect.stringContaining('quarry-placer.socket') });
});
