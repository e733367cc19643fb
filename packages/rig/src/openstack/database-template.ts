import { existsSync } from 'node:fs';
import { copyFile, mkdir, mkdtempDisposable, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { runToEnd } from '../system/processes.ts';
import { SERVICE_CACHE } from './service-environment.ts';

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
  if (!existsSync(cached)) {
    await mkdir(SERVICE_CACHE, { recursive: true });
    await using scratch = await mkdtempDisposable(`${cached}.`);
    const created = await template.create(scratch.path);
    enableWal(created);
    // Safe if two processes race: each renames a complete template into place, and the last rename wins.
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
