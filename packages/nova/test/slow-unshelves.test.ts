import { readFileSync } from 'node:fs';
import { imageRef } from '@quarry/content';
import type { SlowUnshelve } from '@quarry/download/history';
import { CodedError } from '@quarry/runtime';
import { expect, test } from 'vitest';
import type { NovaInstance } from '../src/nova-api.ts';
import { planDisk, type DiskQuery } from '../src/prepare/plan-disk.ts';
import type { PreparerDeps } from '../src/prepare/preparer-deps.ts';
import { refusedBySetting } from '../src/writer/disk-writer.ts';
import { asErrorOfBaseImage, FIXES, slowBecause } from '../src/slow/causes.ts';
import { decideCause, type CauseFacts } from '../src/slow/decide-cause.ts';
import { findPersistentCauses } from '../src/doctor/persistent-causes.ts';

const baseDirectory = '/instances/_base';
const instance: NovaInstance = {
  vmState: 'shelved_offloaded',
  taskState: 'spawning',
  image: 'snapshot',
  flavorGiB: 1,
  project: 'p',
  hostId: undefined,
};
const usual = {
  image: { ref: imageRef('snapshot') },
  baseDirectory,
  instance,
  disks: { isSpawning: true, suspects: [] },
  inspection: { stage: 'locked', baseDirectory, host: 'c1' },
  status: {
    instancesPath: '/instances',
    baseDirectory,
    host: 'c1',
    preallocates: false,
    problems: [],
    lazyProblems: [],
  },
  isDiskNew: true,
} as const;
const noDisk = { disks: { isSpawning: false, suspects: [] } };
const unlocked = { inspection: { ...usual.inspection, stage: 'unlocked' } } as const;
const elsewhere = { instance: { ...instance, hostId: 'other' } };
const novaFails = (code: string, status?: number) => ({
  instance: undefined,
  novaError: new CodedError(code, 'failed', { details: { status } }),
});
const unsigned = (obstacle?: string) => new CodedError('SWARM_NOT_SIGNED', 'not signed', { details: { obstacle } });

test.for<[string, Partial<CauseFacts>, string, string?]>([
  ['a closed Nova API port', novaFails('ECONNREFUSED'), 'nova-url'],
  ['a slow Nova API', novaFails('RUNTIME_STALLED'), 'nova-busy', 'if-repeated'],
  ['a Nova API that resets connections', novaFails('ECONNRESET'), 'nova-busy', 'if-repeated'],
  ['a proxy timeout', novaFails('NOVA_API_REFUSED', 504), 'nova-busy', 'if-repeated'],
  ['an unknown CA', novaFails('UNABLE_TO_VERIFY_LEAF_SIGNATURE'), 'nova-certificate'],
  ['a certificate for a different host name', novaFails('ERR_TLS_CERT_ALTNAME_INVALID'), 'nova-certificate'],
  ['a wrong instances directory in the daemon', { baseDirectory: '/other/_base' }, 'instances-path'],
  [
    'a wrong instances directory in both the daemon and the disk writer',
    { ...noDisk, ...unlocked },
    'instances-path',
    'at-once',
  ],
  ['a lock that the disk writer cannot see', unlocked, 'writer', 'at-once'],
  ['a wrong host name', elsewhere, 'host-name', 'at-once'],
  ['an inadequate seeder account', { error: unsigned('account') }, 'seeder-account', 'at-once'],
  ['a stopped seeder', { error: unsigned('silent') }, 'seeder-down'],
  ['an unknown refusal from a seeder of another version', { error: unsigned('new') }, 'seeder-refused', 'if-repeated'],
  [
    "Nova's limit on concurrent downloads",
    { error: asErrorOfBaseImage(refusedBySetting('Nova has a limit')) },
    'nova-settings',
  ],
])('identifies %s as the cause of a slow unshelve', ([, changes, cause, warns]) => {
  expect(decideCause({ ...usual, ...changes })).toMatchObject({ cause, warns });
});

test.for<[string, Partial<CauseFacts>]>([
  ['a rebuild', { instance: { ...instance, vmState: 'active' } }],
  ['a boot from an earlier snapshot', { instance: { ...instance, image: 'later' } }],
  ['a boot during an unshelve on another host', { ...elsewhere, ...noDisk }],
])('does not report %s as a slow unshelve', ([, changes]) => {
  expect(decideCause({ ...usual, ...changes })).toBeUndefined();
});

test.for([
  ['ami', 'base-image', 'every instance that was created from this base image'],
  ['vhd', 'snapshot', 'only this snapshot'],
])('blames a snapshot in %s format on the %s', async ([diskFormat, cause, fix = '']) => {
  const steps = { novaStep: async () => instance };
  const query = { image: { ...usual.image, diskFormat }, requester: {}, steps } as unknown as DiskQuery;
  const error: unknown = await planDisk({} as PreparerDeps, query, 'c1').catch((thrown: unknown) => thrown);
  expect(decideCause({ ...usual, error })).toMatchObject({ cause, fix: expect.stringContaining(fix) });
});

test('never says that a problem of the base image affects only one snapshot', () => {
  for (const error of [unsigned('image'), asErrorOfBaseImage(unsigned('image')), asErrorOfBaseImage(new Error('iso'))])
    expect(decideCause({ ...usual, error })?.fix).toContain('every unshelve');
});

const ended = (slow: SlowUnshelve | undefined, dedupScope = 'a') =>
  ({ via: 'gateway', result: 'ok', beganAtMs: 0, slowUnshelve: slow && { ...slow, dedupScope } }) as const;

test.for<[string, Partial<CauseFacts>]>([
  ['revokes their token', novaFails('NOVA_API_REFUSED', 401)],
  ['refers to an instance that they are not allowed to see', { ...novaFails('NOVA_API_REFUSED', 403), ...noDisk }],
  ["refers to another project's spawning instance", { instance: undefined }],
  ['unshelves elsewhere after leaving a directory on this host', { ...elsewhere, isDiskNew: false }],
  ['keeps the seeder busy', { error: unsigned('busy') }],
  ['has a snapshot that the seeder skips', { error: unsigned() }],
  ['deletes the base image', { error: asErrorOfBaseImage(unsigned('unknown-image')) }],
  ['has a huge disk', { error: new CodedError('IMAGE_NO_SPACE', 'no space') }],
])('raises no warning for a single user who repeatedly %s', ([, changes]) => {
  const record = ended(decideCause({ ...usual, ...changes }));
  expect(findPersistentCauses([record, record, record], 0)).toEqual([]);
});

test('warns about a cause that affects two projects until a disk is prepared, for at most a day', () => {
  const slow = slowBecause('nova-access', 'rejected', 'if-repeated');
  const records = [ended(slow, 'a'), ended(slow, 'b'), ended(undefined)];
  const prepared = { ...ended(undefined), via: 'unshelve' } as const;
  expect(findPersistentCauses([prepared, ...records, { ...prepared, result: 'failed' }], 0)).toMatchObject([slow]);
  expect(findPersistentCauses([...records, prepared], 0)).toEqual([]);
  expect(findPersistentCauses(records, 24 * 3_600_000)).toEqual([]);
});

test('docs/troubleshooting.md lists every cause of a slow unshelve', () => {
  const page = readFileSync(new URL('../../../docs/troubleshooting.md', import.meta.url), 'utf8');
  expect(Object.keys(FIXES).filter((cause) => !page.includes(`\`${cause}\``))).toEqual([]);
});
