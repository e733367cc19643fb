// Checks that the `quarry compact` sandbox can read an image that its user owns, but cannot damage it.
import { execFile } from 'node:child_process';
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';
import { inSandbox } from '../../src/compact/sandboxed-files.ts';

const ATTEMPTS = `
  const fs = require('node:fs');
  const fd = fs.openSync('image', 'r');
  const attempts = {
    read: () => fs.readFileSync(fd),
    readOthers: () => fs.readFileSync('/etc/passwd'),
    write: () => fs.openSync('image', 'r+'),
    writeInThread: () => fs.promises.open('image', 'r+'),
    reopen: () => fs.openSync('/proc/self/fd/' + fd, 'r+'),
    truncate: () => fs.openSync('image', fs.constants.O_TRUNC),
    unlink: () => fs.unlinkSync('image'),
    rename: () => fs.renameSync('image', 'other'),
    chmod: () => fs.fchmodSync(fd, 0o666),
    touch: () => fs.futimesSync(fd, 0, 0),
    create: () => fs.openSync('other', 'wx'),
    signal: () => process.kill(process.ppid, 0),
    listen: () => require('node:events').once(require('node:net').createServer().listen(0, '127.0.0.1').unref(), 'listening'),
  };
  for (const [name, attempt] of Object.entries(attempts))
    Promise.try(attempt).then(() => fs.writeSync(1, name + ' '), () => {});
`;

describeWith(['Landlock'], 'compact sandbox', () => {
  test('allows reading an image and denies every other attempted operation', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-sandbox-'));
    onTestFinished(() => rm(directory, { recursive: true }));
    await writeFile(join(directory, 'image'), 'disk');
    const command = inSandbox(directory, ['--eval', ATTEMPTS]);
    expect((await promisify(execFile)(process.execPath, command, { cwd: directory })).stdout).toBe('read ');
    expect([await readdir(directory), await readFile(join(directory, 'image'), 'utf8')]).toEqual([['image'], 'disk']);
  });
});
