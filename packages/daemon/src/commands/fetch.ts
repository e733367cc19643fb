import { randomUUID } from 'node:crypto';
import { lstat, stat } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { codesOf, formatBytes, formatDuration, messageOf, printableData } from '@quarry/runtime';
import { CliError } from '../cli/cli-error.ts';
import { examples } from '../cli/command-help.ts';
import { exitCodes } from '../cli/exit-codes.ts';
import type { Cli, CliContext } from '../cli/feature-cli.ts';
import type { FetchToFileReport } from '../common/call-types.ts';
import * as api from '../control/control-api.ts';
import { createControlClient } from '../control/control-client.ts';
import { addConfigFlags, clientKeys, configOf } from './flags.ts';

export function addFetch({ program }: Cli, context: CliContext): void {
  const command = program
    .command('fetch')
    .argument('<image>', 'Name, id or first characters of the id')
    .argument('<dest>', 'File, directory or disk to write; - for standard output')
    .description('Download an image to a file or a disk')
    .option('--overwrite', 'Replace the destination if it exists')
    .option('--check-hash', 'Also hash the complete image. Each part is always checked')
    .option('--expect-hash <algorithm:hex>', 'Fail unless the image has this hash, such as sha512:…')
    .addHelpText('after', examples('quarry fetch debian-12 disk.img', 'quarry fetch 6f1c2a4e /dev/vdb --overwrite'));
  addConfigFlags(command, clientKeys).action(async (image: string, dest: string) => {
    const terminal = context.terminal();
    const config = configOf(command);
    const { overwrite, checkHash, expectHash } = command.opts<{
      overwrite?: boolean;
      checkHash?: boolean;
      expectHash?: string;
    }>();
    const destination = await destinationFile(dest, image);
    const { isStandardOutput, openImageTarget } = await import('./image-target.ts');
    const isPiped = isStandardOutput(destination);
    if (isPiped && process.stdout.isTTY)
      throw new CliError('CLI_BAD_ARGUMENT', 'standard output is a terminal: redirect it to a file or a pipe');
    const target = await openImageTarget(destination, { mayOverwrite: overwrite === true, writeOut });
    if (isPiped) process.exitCode = exitCodes.disk.code; // if the reader leaves before the end
    const client = createControlClient(config.control.socket);
    const fetchInto = async (): Promise<FetchToFileReport> => {
      const id = randomUUID();
      /** If this process cannot write the image, the daemon needs the reason before the connection closes. */
      const reported = async (writing: Promise<void>): Promise<void> => {
        try {
          await writing;
        } catch (error) {
          const message = messageOf(error);
          await client.call(api.stopFetch, { id, code: codesOf(error)[0] ?? 'failed', message }).catch(() => {});
          throw error;
        }
      };
      const call = (device: number | undefined): Promise<FetchToFileReport> =>
        client.call(
          api.fetchImage,
          {
            id,
            image,
            checkHash: checkHash === true,
            ...(expectHash === undefined ? {} : { expectedHash: expectHash }),
            device,
          },
          {
            signal: context.signal,
            onProgress: (progress) => terminal.progress(progress),
            onFound: (size) => reported(target.onFound(size)),
            onData: (bytes, offset) => reported(target.onData(bytes, offset)),
          },
        );
      const takeFile = (await isOwnSocket(config.control.socket)) ? target.takeFile : undefined;
      const { file, ...report } = await call(takeFile && (await stat(dirname(destination))).dev);
      if (file !== undefined && !(await takeFile?.(file))) await call(undefined);
      await target.finish();
      return { ...report, destination };
    };
    try {
      const report = await fetchInto();
      if (report.rivals !== undefined)
        terminal.note(
          `Warning: ${report.rivals + 1} seeders have different images called ${image}. This is the latest one. Rename one, or use --expect-hash`,
        );
      if (!isPiped) return terminal.result(report, fetchSummary);
      process.exitCode = exitCodes.ok.code;
      terminal.note(...fetchSummary(printableData(report)).split('\n'));
    } finally {
      await target.discard();
    }
  });
}

/** Whether the daemon runs as this user. A daemon of another user sends bytes: no path that it names is touched. */
async function isOwnSocket(path: string): Promise<boolean> {
  const found = await Promise.all([lstat(path), stat(dirname(path))]).catch(() => undefined);
  return found?.every(({ uid }) => uid === process.getuid?.()) ?? false;
}

function writeOut(bytes: Uint8Array): Promise<void> {
  return new Promise((resolvePromise, reject) =>
    process.stdout.write(bytes, (error) => (error ? reject(error) : resolvePromise())),
  );
}

async function destinationFile(dest: string, image: string): Promise<string> {
  if (dest === '-') return dest;
  const path = resolve(dest);
  const isDirectory = await stat(path).then(
    (found) => found.isDirectory(),
    () => dest.endsWith('/'),
  );
  return isDirectory ? resolve(path, image.slice(image.lastIndexOf('/') + 1)) : path;
}

function fetchSummary(report: FetchToFileReport): string {
  const { local, peer, seeder, origin } = report.bytesBySource;
  const seconds = formatDuration(report.fetchMs + report.rebuildMs);
  const sources = [
    `this host ${formatBytes(local)}`,
    `other hosts ${formatBytes(peer)}`,
    `seeders ${formatBytes(seeder)}`,
    `Glance ${formatBytes(origin)}`,
  ];
  return `${report.name ?? report.image} → ${report.destination}: ${formatBytes(report.imageBytes)} in ${seconds}
From ${sources.join(', ')}. Received ${wireText(report)}. ${report.isHashChecked ? 'The hash of the image is correct.' : 'All parts are correct.'}`;
}

/** Returns the bytes on the link, and the compression ratio. */
function wireText({ bytesBySource, wireBytesBySource }: FetchToFileReport): string {
  const plain = bytesBySource.peer + bytesBySource.seeder + bytesBySource.origin;
  const wire = wireBytesBySource.peer + wireBytesBySource.seeder + wireBytesBySource.origin;
  return wire === plain || wire === 0
    ? formatBytes(wire)
    : `${formatBytes(wire)} (${(plain / wire).toFixed(2)} × smaller)`;
}
