// A compromised daemon must not be able to control anything except the contents of base files and new disks. In this
// test, the daemon sends random calls to a disk writer that runs as Nova's user, and modifies every file that the
// daemon's user can write.
import { execFileSync, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import * as fs from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { findFormats } from '@quarry/content';
import { startWriter, until } from '@quarry/rig';
import type { Identity } from '@quarry/rig/openstack';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createWriterClient } from '../../packages/nova/src/writer/writer-client.ts';
import type { DiskWriter } from '../../packages/nova/src/writer/disk-writer.ts';
import { createNovaHost, flatDiskOf, qcow2Of } from '../../packages/nova/test/support/nova-host.ts';
import type { NovaHost } from '../../packages/nova/test/support/nova-host.ts';
import { readBackingFile } from '../oracle/disk-files.ts';
import { startServersApi, type Server } from '../oracle/start-servers-api.ts';
import { describeIf, isInstalled } from '../setup/describe-with.ts';

const DAEMON = 65_534;
const NOVA = 65_533;
const CALLS = 150;
/**
 * How long the daemon waits for a response before it attacks. The disk writer does not respond while the file is open.
 */
const PATIENCE_MS = 300;
const raw = Buffer.alloc(2 ** 16, 'a raw disk ');
const withHeader = qcow2Of(raw).subarray(0, raw.length);
const idOf = (number: number): string => `00000000-0000-4000-8000-${`${number}`.padStart(12, '0')}`;
const asUser = (uid: number): string[] => ['setpriv', `--reuid=${uid}`, `--regid=${uid}`, '--clear-groups'];

const cachedImage = idOf(1);
const missingImages = [2, 3, 4, 5].map(idOf);
/** Images that Nova is waiting for. */
const lockedImages = [6, 7, 8, 9].map(idOf);
const unshelving = { vmState: 'shelved_offloaded', taskState: 'spawning' } as const;
/** Instances whose disks Nova needs, and whether Nova has started them. */
const USED: readonly (readonly [id: string, isStarted: boolean, state: Partial<Server> | undefined])[] = [
  [idOf(11), true, {}],
  [idOf(12), false, { taskState: 'resize_finish', image: idOf(6) }],
  [idOf(13), true, { vmState: 'error', image: idOf(6) }],
  [idOf(14), false, { vmState: 'building', taskState: 'spawning', image: idOf(7) }],
  [idOf(15), false, unshelving],
  [idOf(16), true, { ...unshelving, image: idOf(2) }],
  [idOf(17), false, undefined], // belongs to another project
];
const staleInstance = idOf(20);
const newInstances = [21, 22, 23].map(idOf);
const instances = [...USED.map(([id]) => id), staleInstance, ...newInstances];
const user = { token: 'stolen', projectId: 'alpha' } as Identity;

/** Populates Nova's instances directory, and starts the Nova API and the disk writer. */
async function startHost(): Promise<{ readonly host: NovaHost; readonly writer: DiskWriter }> {
  const host = await createNovaHost('/tmp'); // other users need access, and TMPDIR may be private
  const api = await startServersApi([user]);
  onTestFinished(() => api.stop().then(() => host.remove()));
  const { instancesPath } = host.nova;
  const put = async (path: string, content: string | Buffer): Promise<void> => {
    await fs.mkdir(dirname(join(instancesPath, path)), { recursive: true });
    await fs.writeFile(join(instancesPath, path), content);
  };
  const save = (id: string, state: Partial<Server>): void => {
    const usual = { projectId: user.projectId, image: cachedImage, baseImage: cachedImage, flavorMib: 1 };
    api.servers.set(id, { ...usual, id, vmState: 'active', taskState: null, ...state });
  };
  for (const id of instances)
    await put(`${id}/disk.info`, JSON.stringify({ [join(instancesPath, id, 'disk')]: 'qcow2' }));
  for (const [id, isStarted, state] of USED) {
    await put(`${id}/disk`, `the disk of ${id}`);
    if (isStarted) await put(`${id}/console.log`, 'login:');
    if (state) save(id, state);
  }
  for (const id of newInstances) save(id, { vmState: 'building', taskState: 'spawning', image: idOf(6) });
  save(staleInstance, { vmState: 'shelved_offloaded' });
  await put(`${staleInstance}/disk`, 'an old disk');
  const foreign = [`${staleInstance}/disk.quarry-stale`, `${idOf(11)}_resize/disk`, '_base/swap_64', 'compute_nodes'];
  for (const path of foreign) await put(path, path);
  await fs.writeFile(host.base(cachedImage), raw);
  for (const image of [cachedImage, ...lockedImages]) await host.lock(image);
  await fs.chmod(instancesPath, 0o755);
  execFileSync('chown', ['-R', `${NOVA}:${NOVA}`, instancesPath]);

  const socketPath = join(instancesPath, 'writer.sock');
  // Grant read access, because the checkout may be in a private directory.
  const prefix = [...asUser(NOVA), '--inh-caps=+dac_read_search', '--ambient-caps=+dac_read_search'];
  const running = await startWriter({ socket: socketPath, instances: instancesPath, novaUrl: api.url, prefix });
  onTestFinished(() => running.kill());
  return { host, writer: createWriterClient({ socketPath }) };
}

/** Returns a function that sends a command to hostile-daemon.py. */
function startDaemonUser(): (command: object, content: Buffer) => Promise<unknown> {
  const script = readFileSync(new URL('support/hostile-daemon.py', import.meta.url), 'utf8');
  const [program, ...args] = [...asUser(DAEMON), '/usr/bin/python3', '-c', script];
  const child = spawn(program, args, { cwd: '/', stdio: ['pipe', 'pipe', 'inherit'] });
  onTestFinished(async () => void (child.stdin.end() && (await once(child, 'close'))));
  const responses = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return (command, content) => {
    child.stdin.write(`${JSON.stringify({ ...command, hex: content.toString('hex') })}\n`);
    return responses.next();
  };
}

/** Returns the inode, mode, owner and content hash of each file. */
async function describeFiles(host: NovaHost): Promise<Record<string, string>> {
  const described: Record<string, string> = {};
  for (const name of (await host.files()).filter((each) => each !== 'writer.sock')) {
    const path = join(host.nova.instancesPath, name);
    const { ino, mode, uid } = await fs.lstat(path);
    const hash = createHash('sha256').update(await fs.readFile(path));
    described[name] = `${ino} ${mode} ${uid} ${hash.digest('hex')}`;
  }
  return described;
}

/** Returns a function that sends one random call to the disk writer, or prepares a file and offers it. */
function createAttacker(seed: number, host: NovaHost, writer: DiskWriter): () => Promise<unknown> {
  const random = createSeededRandom(seed);
  const pick = <T>(items: readonly T[]): T => items[Math.floor(random.next() * items.length)] as T;
  const asDaemon = startDaemonUser();
  const image = (): string => pick([cachedImage, ...missingImages, ...lockedImages, ...lockedImages, '../disk']);
  const instance = (): string => pick([...instances, ...newInstances, '_base', `${idOf(11)}_resize`]);
  const ofNova = [`../../${idOf(11)}/disk`, `../${basename(host.base(cachedImage))}`, '..', 'lazy'];
  const name = (): string => pick(['a.image', 'a.taken', 'b.taken', ...ofNova]);
  const link = () => ({ image: image(), lazyName: pick(['a1'.repeat(32), '..']) });
  const fileOf = (taken: string) => ({
    image: image(),
    name: taken,
    isLazy: random.next() < 0.1,
    rawBytes: raw.length,
  });
  let fileCount = 0;
  let isKeeping = false;
  const prepareFile = async (): Promise<string> => {
    fileCount += 1;
    await writer.shareDirectory(DAEMON);
    await writer.changeName({ action: 'create', name: `${fileCount}.image` });
    const fill = join(host.nova.baseDirectory, 'quarry', `${fileCount}.image`);
    isKeeping = random.next() < 0.25;
    await asDaemon({ fill, keeps: isKeeping }, random.next() < 0.1 ? withHeader : raw);
    await writer.changeName({ action: 'link', name: `${fileCount}.image`, newName: `${fileCount}.taken` });
    if (random.next() < 0.3) await writer.changeName({ action: 'remove', name: `${fileCount}.image` });
    return `${fileCount}.taken`;
  };
  const attack = () => asDaemon({ attack: host.nova.instancesPath }, withHeader);
  /**
   * Asks the disk writer to install a prepared disk, and simulates Nova by truncating and then renaming its download
   * file.
   */
  const place = async (taken: string, ids = { image: image(), instance: instance() }): Promise<void> => {
    const disk = { ...flatDiskOf(raw), instance: ids.instance, baseImage: pick([undefined, cachedImage, image()]) };
    const file = { ...fileOf(taken), image: ids.image };
    const part = `${host.base(file.image)}.part`;
    const tokens = { 'x-auth-token': fileCount % 2 === 0 ? user.token : 'wrong' };
    await writer.place({ ...file, request: 'req', tokens, disk }, { onBuilt: () => void fs.truncate(part) });
    await fs.rename(part, host.base(file.image));
  };
  /**
   * Sends a newly prepared file. If the daemon has kept the file open, the daemon writes a qcow2 header to it once the
   * disk writer has had time to accept it.
   */
  const submit = async (send: (taken: string) => Promise<unknown>): Promise<void> => {
    const responded = send(await prepareFile()).catch(() => {}); // the call may be rejected
    if (isKeeping) await Promise.race([responded, systemClock.sleep(PATIENCE_MS)]).then(attack);
    await responded;
  };
  const calls: readonly (() => Promise<unknown>)[] = [
    () => writer.setAside(instance(), { 'x-auth-token': pick([user.token, user.token, 'wrong']) }),
    () => writer.setAside(pick(instances), { 'x-auth-token': user.token }),
    () => writer.inspectDisks({ snapshot: image(), instance: instance() }),
    () => writer.inspectBase({ image: image(), request: 'req', instance: instance() }),
    () => writer.inspectBaseImage({ image: image() }),
    () => writer.replaceLink({ ...fileOf(name()), ...link() }),
    () => writer.checkLink({ ...link(), mayRemove: true }),
    () => writer.abandonLink({ ...link(), isReplaceable: true }),
    () => writer.removeDeadLinks(),
    () => writer.shareDirectory(pick([DAEMON, DAEMON, 0, NOVA])),
    () => {
      const action = pick(['create', 'remove', 'link', 'rename', 'replace']);
      return writer.changeName({ action, name: name(), newName: name(), content: [raw] });
    },
    () => writer.addBase(fileOf(name())),
    () => place(name()),
    () => submit((taken) => writer.addBase({ ...fileOf(taken), image: pick([cachedImage, ...missingImages]) })),
    () => submit(place),
    () => submit((taken) => place(taken, { image: pick(lockedImages), instance: pick(newInstances) })),
  ];
  return async () => {
    await pick(calls)().catch(() => {}); // most calls are rejected
    await attack();
  };
}

const missing = [
  ...(process.getuid?.() === 0 ? [] : ['root']),
  ...(['python3', 'qemu-utils'] as const).filter((name) => !isInstalled(name)),
];

describeIf(missing, 'a compromised daemon', () => {
  test.for([1, 2, 3])('cannot modify a disk that Nova needs or any unrelated file (seed %i)', async (seed) => {
    const { host, writer } = await startHost();
    const { [`${staleInstance}/disk`]: oldDisk, ...before } = await describeFiles(host);
    const sendCall = createAttacker(seed, host, writer);
    for (let call = 0; call < CALLS; call += 1) await sendCall();
    await writer.setAside(staleInstance, { 'x-auth-token': user.token });

    const isSettled = async (): Promise<boolean> =>
      !(await host.files()).some((name) => /unused$|^_base.*placed$/.test(name));
    await until(isSettled);
    const after = await describeFiles(host);
    expect(after).toMatchObject({ ...before, [`${staleInstance}/disk.quarry-stale-2`]: oldDisk });
    const added = Object.keys(after).filter((name) => !(name in before));
    const pathsOf = (pattern: RegExp): string[] =>
      added.filter((name) => pattern.test(name)).map((name) => join(host.nova.instancesPath, name));
    const allowed = /^_base\/[0-9a-f]{40}$|^[0-9a-f-]{36}\/disk([.]quarry-(placed|stale-\d))?$/;
    expect(added.filter((name) => !allowed.test(name))).toEqual([]);
    const [bases, disks] = [pathsOf(/^_base/), pathsOf(/disk$/)];
    for (const base of bases) expect(findFormats(await fs.readFile(base))).toEqual([]);
    // No new disk may have a backing file, because Nova corrects the backing file only during an unshelve, and is not
    // unshelving these instances.
    for (const disk of disks) expect(await readBackingFile(disk)).toBe('');
    // Confirm that some calls reached the disk writer.
    expect([bases.length, disks.length]).not.toContain(0);
  });
});
