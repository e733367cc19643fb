/**
 * Runs the worker in a sandbox that prevents it from writing, renaming or deleting images, even though its user owns
 * them.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { statfsSync } from 'node:fs';
import { open, rm } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { CodedError, messageOf, type Abortable } from '@quarry/runtime';
import { NO_SANDBOX_EXIT_CODE, sandboxCommand } from '@quarry/runtime/linux';
import { BLOCK_BYTES, CALL_BLOCKS, stampOf, type BlockFiles, type BlockPosition } from './block-files.ts';
import { CompactError } from './compact-error.ts';
import type { WorkerResponse, WorkerRequest } from './compact-worker.ts';

/** A fully sparse file. Zero blocks that are deduplicated against it take no space. */
const ZEROS_FILE = '.quarry-zeros';
/** Run at a lower priority than Glance. */
const NICENESS = 10;
const IS_SOURCE = import.meta.url.endsWith('.ts');
const WORKER = join(import.meta.dirname, `compact-worker.${IS_SOURCE ? 'ts' : 'js'}`);

/**
 * Opens a directory through the sandboxed worker, which handles one call at a time. A call that has started ignores its
 * abort signal, because calls are short and the space they free must be counted. Calls can also reject with
 * CompactError COMPACT_UNUSABLE or COMPACT_WORKER_LOST.
 */
export function openSandboxedFiles(directory: string): BlockFiles & AsyncDisposable {
  const worker = startWorker(directory);
  let zeros: BlockPosition | undefined;
  const findZeros = async (): Promise<BlockPosition> => {
    zeros ??= await createZeros(directory);
    return zeros;
  };
  const measureFreeBytes = (): number => {
    const { bfree, bsize } = statfsSync(directory);
    return bfree * bsize;
  };
  return {
    read: async (from, count, options) => (await worker.send({ kind: 'read', from, count }, options)).blocks ?? [],
    async share(source, target, count, options) {
      const request = { kind: 'share', source: source ?? (await findZeros()), target, count } as const;
      const before = measureFreeBytes();
      await worker.send(request, options);
      // Glance writes and deletes images concurrently, so measure each call separately and cap the result at the call's
      // size.
      return Math.max(0, Math.min(count * BLOCK_BYTES, measureFreeBytes() - before));
    },
    async [Symbol.asyncDispose]() {
      await worker.stop();
      if (zeros) await rm(join(directory, ZEROS_FILE)).catch(() => {}); // takes no space; the next run replaces it
    },
  };
}

async function createZeros(directory: string): Promise<BlockPosition> {
  const path = join(directory, ZEROS_FILE);
  await rm(path, { force: true });
  await using file = await open(path, 'wx', 0o600);
  await file.truncate(CALL_BLOCKS * BLOCK_BYTES);
  return { name: ZEROS_FILE, stamp: stampOf(await file.stat({ bigint: true })), block: 0 };
}

function startWorker(directory: string) {
  // Run the worker in its own session so that it does not receive the terminal's Ctrl-C. It still exits with this
  // process.
  const child = spawn(process.execPath, inSandbox(directory, [WORKER]), { cwd: directory, env: {}, detached: true });
  const ended = Promise.all([once(child, 'close'), text(child.stderr)]).then(
    ([[code, signal], stderr]) => workerExitError(code, stderr.trim() || `signal ${signal}`),
    (error: unknown) => workerExitError(undefined, messageOf(error)),
  );
  child.stdin.on('error', () => {}); // `ended` reports the cause
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return {
    async send(request: WorkerRequest, { signal }: Abortable): Promise<WorkerResponse> {
      signal.throwIfAborted();
      child.stdin.write(`${JSON.stringify(request)}\n`);
      const line = await lines.next();
      if (line.done) throw await ended;
      const response = JSON.parse(line.value) as WorkerResponse;
      if (response.error) throw new CodedError(response.error.code, response.error.message);
      return response;
    },
    async stop(): Promise<void> {
      child.kill('SIGKILL');
      await ended;
    },
  };
}

/** Some builds of Node.js, such as conda-forge's, load their libraries from a directory next to their own. */
function nodeLibraries(): readonly string[] {
  const { node_shared: isShared } = process.config.variables as { readonly node_shared?: boolean };
  return isShared ? [resolve(process.execPath, '../../lib')] : [];
}

/** Returns the Node.js arguments that run `args` in a sandbox that can read only `directory` and Quarry's code. */
export function inSandbox(directory: string, args: readonly string[]): readonly string[] {
  const code = resolve(import.meta.dirname, IS_SOURCE ? '../../..' : '..');
  const [modules = code] = /^.*\/node_modules/.exec(createRequire(import.meta.url).resolve('koffi')) ?? [];
  return sandboxCommand([process.execPath, '--conditions=source', '--max-semi-space-size=1', ...args], {
    readable: [directory, process.execPath, ...nodeLibraries(), code, modules],
    writable: [],
    environment: { OPENSSL_CONF: '/dev/null', MALLOC_ARENA_MAX: '1' },
    niceness: NICENESS,
    mayShareBlocks: true,
  });
}

function workerExitError(exitCode: unknown, detail: string): CompactError {
  if (exitCode === NO_SANDBOX_EXIT_CODE)
    return new CompactError(
      'COMPACT_UNUSABLE',
      `cannot start the sandbox that reads the images (${detail}). It requires Linux 5.13 or later with Landlock`,
    );
  return new CompactError(
    'COMPACT_WORKER_LOST',
    `the process that reads the images exited (${detail}). No images were damaged. Run the command again to resume`,
  );
}
