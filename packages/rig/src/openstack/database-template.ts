import { existsSync } from 'node:fs';
import { copyFile, mkdir, mkdtempDisposable, open, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { systemClock } from '@quarry/runtime';
import { tryLock } from '@quarry/runtime/linux';
import { runToEnd } from '../system/processes.ts';
import { SERVICE_CACHE } from './service-environment.ts';

const LOCK_POLL_MS = 20;

export interface DatabaseTemplate {
  /** The Debian package whose version determines the schema. */
  readonly debianPackage: string;
  /** Identifies the rows that `create` adds. */
  readonly contentId?: string;
  /** Creates the database in a scratch directory, and returns its path. */
  create(dir: string): Promise<string>;
}

/** Copies a service's initial SQLite database to `path`. Creating one takes seconds, so it is cached across runs. */
export async function copyDatabaseTemplate(template: DatabaseTemplate, path: string): Promise<void> {
  const { debianPackage, contentId = 'empty' } = template;
  const { stdout: version } = await runToEnd(['/usr/bin/dpkg-query', '-W', '-f', '${Version}', debianPackage]);
  const cached = join(SERVICE_CACHE, `${debianPackage}-${version.replaceAll(/[^\w.+~-]/g, '_')}-${contentId}.sqlite`);
  await mkdir(SERVICE_CACHE, { recursive: true });
  // In a fresh clone, several test files need the template at once, and only one should create it.
  await using lock = await open(`${cached}.lock`, 'a');
  while (!tryLock(lock.fd, 'descriptor')) await systemClock.sleep(LOCK_POLL_MS);
  if (!existsSync(cached)) {
    await using scratch = await mkdtempDisposable(`${cached}.`);
    const created = await template.create(scratch.path);
    enableWal(created);
    await rename(created, cached);
  }
  await copyFile(cached, path);
}

/**
 * Without WAL mode, readers fail with "database is locked" during a write. The mode persists in the file. Also moves
 * whatever a killed service has left in the log into the database file.
 */
export function enableWal(path: string): void {
  using database = new DatabaseSync(path);
  database.exec('PRAGMA journal_mode=WAL; PRAGMA wal_checkpoint(TRUNCATE)');
}
