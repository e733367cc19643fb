/**
 * Stores the seeder's read allowances, one JSON object per line. Every background read must be counted durably, so a
 * change is appended. The file is rewritten once it has doubled, which keeps the cost per change constant.
 */
import { appendFile, mkdir, readFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { createSemaphore, errorCode, replaceFile, type Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import { allowanceUseSchema, createReadAllowances, type AllowanceUse, type ReadAllowances } from '@quarry/seeder';

interface AllowanceFile {
  readonly allowances: ReadAllowances;
  /** Resolves once all changes to `allowances` are durable. Never rejects. */
  save(): Promise<void>;
}

const LINES_PER_WRITE = 1000;

/** Never rejects, because a lost entry only costs another read from the Glance store. */
export async function openAllowanceFile({ logger }: { readonly logger: Logger }, path: string): Promise<AllowanceFile> {
  const allowances = createReadAllowances(await load(logger, path));
  const writing = createSemaphore(1);
  /** Zero at startup and after a failure, because the last line may then be incomplete. */
  let appendsLeft = 0;
  const write = async (): Promise<void> => {
    const changed = allowances.takeChanged();
    if (changed.length === 0) return;
    appendsLeft -= changed.length;
    if (appendsLeft >= 0) return await appendFile(path, encode(changed), { mode: 0o600, flush: true });
    const all = allowances.state();
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    await replaceFile(path, encodeInParts(all));
    appendsLeft = all.length;
  };
  const noteFailure = (error: unknown): void => {
    appendsLeft = 0;
    logger.warn('cannot save the list of background reads, so images may be read once more', { path, error });
  };
  return { allowances, save: () => writing.run(() => write().catch(noteFailure)) };
}

async function load(logger: Logger, path: string): Promise<AllowanceUse[]> {
  const errors: unknown[] = [];
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    if (errorCode(error) !== 'ENOENT') errors.push(error);
    return '';
  });
  const decode = fromJson(allowanceUseSchema);
  const uses: AllowanceUse[] = [];
  for (const line of text.split('\n'))
    try {
      if (line !== '') uses.push(decode(line));
    } catch (error) {
      errors.push(error);
    }
  const [error] = errors;
  if (error)
    logger.warn('the saved list of background reads is corrupt, so images may be read once more', { path, error });
  return uses;
}

function encode(uses: readonly AllowanceUse[]): Buffer {
  return Buffer.from(uses.map((use) => `${JSON.stringify(use)}\n`).join(''));
}

function* encodeInParts(uses: readonly AllowanceUse[]): Generator<Buffer> {
  for (let at = 0; at < uses.length; at += LINES_PER_WRITE) yield encode(uses.slice(at, at + LINES_PER_WRITE));
}
