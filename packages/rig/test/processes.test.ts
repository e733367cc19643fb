import { expect, it, vi } from 'vitest';
import { findCommand, runToEnd, startProcess } from '../src/system/processes.ts';

it('runs a command to completion, with or without a command prefix', async ({ signal }) => {
  expect(await runToEnd(['echo', 'hello'], { signal })).toEqual({ stdout: 'hello\n', stderr: '' });
  expect((await runToEnd(['sh', '-c', 'echo $WHERE'], { signal, prefix: ['env', 'WHERE=here'] })).stdout).toBe(
    'here\n',
  );
});

it("rejects with a failed command's output unless its exit code is allowed", async ({ signal }) => {
  const command = ['sh', '-c', 'echo no luck >&2; exit 3'];
  await expect(runToEnd(command, { signal })).rejects.toThrow(/exited with 3: no luck/);
  expect((await runToEnd(command, { signal, okExitCodes: [3] })).stderr).toBe('no luck\n');
  await expect(runToEnd(['/no/such/command'], { signal })).rejects.toThrow(/ENOENT/);
});

it("kills a command when the signal aborts, and rejects with the signal's reason", async () => {
  const gone = new AbortController();
  const running = runToEnd(['sleep', '60'], { signal: gone.signal, onStart: () => gone.abort(new Error('enough')) });
  await expect(running).rejects.toThrow('enough');
});

it('reports the last output of a process that exits unexpectedly, but not of one that was stopped', async ({
  signal,
}) => {
  const failing = startProcess('the server', ['sh', '-c', 'echo cannot bind; exit 1'], { signal });
  await expect(failing.ended).rejects.toThrow(/the server exited with 1. Last output:\ncannot bind/);
  const stopped = startProcess('the server', ['sleep', '60'], { signal });
  await stopped.stop();
  await expect(stopped.ended).resolves.toBeUndefined();
  await expect(stopped.fails).rejects.toThrow('the server has exited');
});

it('writes lines to a process and finds matching lines in its output', async ({ signal }) => {
  const cat = startProcess('cat', ['cat'], { signal });
  cat.write('first');
  cat.write('second');
  expect(await cat.findLine((_, index) => index === 1)).toBe('second');
  expect(await cat.findLine((line) => line.startsWith('f'))).toBe('first');
  await cat.kill();
  await expect(cat.findLine(() => false)).rejects.toThrow('cat has exited');
});

it('finds the path of an installed command, and returns undefined for a missing one', () => {
  expect(findCommand('sh')).toMatch(/\/sh$/);
  expect(findCommand('no-such-command-anywhere')).toBeUndefined();
});

it('stops waiting for a killed process after 60 s', async () => {
  // The shell's child survives the kill and keeps the output pipe open.
  const shell = startProcess('the shell', ['sh', '-c', 'sleep 1000 & echo $!; wait']);
  const survivor = Number(await shell.findLine(() => true));
  vi.useFakeTimers();
  try {
    const killing = shell.kill();
    vi.advanceTimersByTime(60_000);
    await expect(killing).rejects.toThrow('did not exit within 60 s');
  } finally {
    vi.useRealTimers();
    process.kill(survivor);
  }
});
