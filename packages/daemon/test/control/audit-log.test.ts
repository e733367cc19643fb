import { execFileSync } from 'node:child_process';
import { closeSync, openSync, rmSync } from 'node:fs';
import { appendFile, chmod, mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createVirtualClock, errorCode, silentLogger } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { audited, createAuditLog } from '../../src/control/audit-log.ts';
import type { AuditLog, AuditLogOptions } from '../../src/control/audit-log.ts';
import { openConsole } from '../../src/control/control-api.ts';
import { routeOf } from '../../src/control/control-call.ts';
import type { Caller } from '../../src/control/control-call.ts';
import { ControlError } from '../../src/control/control-error.ts';

const who: Caller = { via: 'console', name: 'carl', role: 'control' };
const everything = { sinceMs: 0, limit: 1000 };
let directory: string;
let path: string;
let clock: VirtualClock;
let logs: AuditLog[];

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-audit-'));
  path = join(directory, 'audit.jsonl');
  clock = createVirtualClock();
  logs = [];
});
afterEach(async () => {
  for (const log of logs) await log.close();
  await rm(directory, { recursive: true });
});

function openLog(options: Partial<AuditLogOptions> = {}): AuditLog {
  const log = createAuditLog({ clock, logger: silentLogger }, { path, ...options });
  logs.push(log);
  return log;
}

const change = (log: AuditLog, what: unknown = { rate: 3 }): Promise<string> =>
  log.record({ action: 'limits', who, what }, async (note) => {
    note({ before: 8, after: 3 });
    return 'made';
  });

test('records a change before it is applied, and again afterwards with the old and new values', async () => {
  const log = openLog();
  const seen: string[] = [];
  await log.record({ action: 'limits', who, what: { rate: 3 } }, async (note) => {
    seen.push(await readFile(path, 'utf8'));
    note({ before: 8, after: 3 });
  });
  expect(seen[0]?.split('\n')).toHaveLength(2);
  expect(JSON.parse(seen[0] ?? '')).toMatchObject({ phase: 'asked', action: 'limits', who, what: { rate: 3 } });
  const [requested, done] = await log.read(everything);
  expect(done).toMatchObject({ phase: 'done', before: 8, after: 3, change: requested?.change });
  expect((await stat(path)).mode & 0o777).toBe(0o600);
});

test('records a failed change together with its error', async () => {
  const log = openLog();
  const failing = log.record({ action: 'purge', who, what: {} }, () => Promise.reject(new TypeError('no such image')));
  await expect(failing).rejects.toThrow('no such image');
  expect((await log.read(everything)).map(({ phase }) => phase)).toEqual(['asked', 'failed']);
  expect((await log.read(everything))[1]?.error?.message).toBe('no such image');
});

test('does not record an order as done if a host has missed it', async () => {
  const log = openLog();
  const host = (name: string, state: 'done' | 'offline') => ({ peer: name, host: name, state, detail: '' });
  const hosts = [host('c1', 'done'), host('c2', 'offline')];
  await log.record({ action: 'purge', who, what: {} }, async () => ({ hosts: hosts.slice(0, 1) }));
  await log.record({ action: 'purge', who, what: {} }, async () => ({ hosts }));
  await log.record({ action: 'prefetch', who, what: {} }, async (note) => note({ hosts }));
  const error = { code: 'CLI_INCOMPLETE', message: 'Incomplete: succeeded on 1 of 2 hosts. c1: done; c2: offline' };
  const results = (await log.read(everything)).filter(({ phase }) => phase !== 'asked');
  expect(results).toMatchObject([{ phase: 'done' }, { phase: 'failed', error }, { phase: 'failed', error }]);
});

test('does not apply a change that cannot be recorded in the audit log', async () => {
  await mkdir(path); // writes fail as on a full disk, even for root
  const log = openLog();
  let isMade = false;
  const refused = log.record({ action: 'limits', who, what: {} }, async () => {
    isMade = true;
  });
  await expect(refused).rejects.toMatchObject({ code: 'CONTROL_AUDIT_FAILED' });
  expect(isMade).toBe(false);
  expect(log.failures).toBe(1);
  await rm(path, { recursive: true });
  expect(await change(log)).toBe('made');
});

test('a partial line left by a killed daemon does not corrupt the next audit entry', async () => {
  await change(openLog());
  await appendFile(path, '{"at":"2026-11-23T07:00:00.000Z","chan');
  const again = openLog();
  await change(again, 'after');
  expect((await again.read(everything)).map(({ what }) => what)).toEqual([{ rate: 3 }, { rate: 3 }, 'after', 'after']);
});

test('rotates the audit log by size, deletes the oldest files, and reads across the rotated files', async () => {
  const log = openLog({ maxBytes: 700, keptFiles: 2 });
  for (let i = 0; i < 12; i += 1) await change(log, i);
  const names = (await readdir(directory)).toSorted();
  expect(names).toEqual(['audit.jsonl', 'audit.jsonl.1', 'audit.jsonl.2']);
  for (const name of names) expect((await stat(join(directory, name))).size).toBeLessThanOrEqual(700);
  const entries = await log.read(everything);
  expect(entries.at(-1)?.what).toBe(11);
  const order = entries.map(({ what }) => Number(what));
  expect(order).toEqual(order.toSorted((a, b) => a - b));
  expect(await log.read({ sinceMs: 0, limit: 3 })).toEqual(entries.slice(-3));
});

test('returns only audit entries from the given time onward', async () => {
  const log = openLog();
  await change(log, 'early');
  await clock.advance(60_000);
  const sinceMs = clock.wallMs();
  await change(log, 'late');
  expect((await log.read({ sinceMs, limit: 10 })).map(({ what }) => what)).toEqual(['late', 'late']);
});

test('finds audit entries by an image or host ID in either letter case', async () => {
  const log = openLog();
  await log.note({ action: 'key', who, what: { host: 'c2', peer: '12D3KooWabcDEF', image: '4bc87fbd-1111' } });
  expect(await log.read({ ...everything, image: '4BC87FBD', host: 'ABCdef' })).toHaveLength(1);
  expect(await log.read({ ...everything, image: '4BC87FBE' })).toEqual([]);
});

test('records each concurrent change as its own pair of audit entries', async () => {
  const log = openLog();
  await Promise.all(Array.from({ length: 20 }, (_, i) => change(log, i)));
  const entries = await log.read(everything);
  expect(entries).toHaveLength(40);
  expect(new Set(entries.map(({ change: number }) => number)).size).toBe(20);
});

test('restricts a world-readable audit log to its owner before writing to it', async () => {
  await writeFile(path, '');
  await chmod(path, 0o644);
  await change(openLog());
  expect((await stat(path)).mode & 0o777).toBe(0o600);
});

test('records refused attempts, but limits repeats so that they cannot fill the audit log', async () => {
  const log = openLog();
  const lena: Caller = { via: 'console', name: 'lena', role: 'read' };
  const error = new ControlError('CONTROL_ROLE_FORBIDDEN', 'this token is read-only');
  for (let i = 0; i < 1000; i += 1) log.refused({ action: 'purge', who: lena, error });
  log.refused({ action: 'ban', who: lena, error });
  const entries = await log.read(everything);
  expect(entries.map(({ action, phase }) => `${action} ${phase}`)).toEqual(['purge failed', 'ban failed']);
  expect(entries.at(-1)).toMatchObject({ who: lena, error: { code: 'CONTROL_ROLE_FORBIDDEN' } });
  for (let i = 0; i < 1000; i += 1) log.refused({ action: 'ban', who: { ...lena, name: `${i}` }, error });
  expect((await log.read(everything)).length).toBe(64);
  await clock.advance(3_600_000);
  log.refused({ action: 'purge', who: lena, error });
  const atMs = clock.wallMs();
  expect((await log.read({ sinceMs: atMs, limit: 10 })).map(({ action }) => action)).toEqual(['purge']);
});

test('audits a state-changing route automatically, without recording its response', async () => {
  const log = openLog();
  const route = audited(
    routeOf(openConsole, () => ({ port: 1, token: 'secret', expiresAtMs: 0 })),
    log,
  );
  const signal = new AbortController().signal;
  const request = { rest: '', query: new URLSearchParams(), headers: {}, body: { name: 'alice' }, caller: who, signal };
  const answer = await route.handle(request);
  expect(answer.kind === 'work' && (await answer.run({ signal }))).toMatchObject({ token: 'secret' });
  const text = await readFile(path, 'utf8');
  expect(text).toContain('"action":"console"');
  expect(text).toContain('alice');
  expect(text).not.toContain('secret');
});

test('a hung audit log file fails changes and queries, occupies only one thread, and does not block shutdown', async () => {
  execFileSync('mkfifo', [path]);
  // A read from the named pipe blocks its thread until this writer is closed.
  const writer = openSync(path, 'r+');
  const log = openLog();
  try {
    const outcomes: unknown[] = [];
    const calls = [...Array.from({ length: 8 }, () => log.read(everything)), change(log)];
    for (const call of calls) void call.catch(errorCode).then((outcome) => outcomes.push(outcome));
    void log.close().then(() => outcomes.push('closed'));
    await clock.advance(60_000);
    expect(outcomes).toEqual(['closed', ...Array<string>(8).fill('RUNTIME_STALLED'), 'CONTROL_AUDIT_FAILED']);
    expect(log.failures).toBe(1);
    expect(await readdir(directory)).toEqual(['audit.jsonl']);
  } finally {
    rmSync(path);
    closeSync(writer);
  }
});
