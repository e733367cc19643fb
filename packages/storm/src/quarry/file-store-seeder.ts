/** The seeder of the README: it runs next to Glance's files, serves them in place, and watches for new images. */
import { showMetrics } from '@quarry/daemon';
import type { Abortable } from '@quarry/runtime';
import type { RunningDaemon } from '../toolkit/start-daemon.ts';

interface FileStore {
  readonly glanceUrl: string;
  readonly storeDirectory: string;
  readonly tokenFile: string;
}

/** The settings of deploy/seeder.toml as arguments. A token replaces the account in Keystone. */
export function fileStoreWords({ glanceUrl, storeDirectory, tokenFile }: FileStore): readonly string[] {
  return [
    ['--origin', 'glance-store', '--origin-path', storeDirectory, '--origin-url', glanceUrl],
    ['--origin-token-file', tokenFile],
    ['--in-place', 'true', '--watch', '1m'],
  ].flat();
}

/**
 * Bytes that these seeders have read from Glance's files to sign images. They come from the store, but cross no link.
 * The bytes that a seeder sends to hosts are not included, because the link counts them.
 */
export async function fileReadBytesOf(seeders: readonly RunningDaemon[], abortOptions: Abortable): Promise<number> {
  const texts = await Promise.all(seeders.map(({ client }) => client.call(showMetrics, {}, abortOptions)));
  const samples = texts.join('\n').matchAll(/^quarry_watch_read_bytes_total (\S+)$/gm);
  return samples.reduce((sum, [, bytes]) => sum + Number(bytes), 0);
}
