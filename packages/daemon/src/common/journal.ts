import { fstatSync } from 'node:fs';

/** The priority levels from syslog(3). */
const PRIORITIES = { debug: 7, info: 6, warn: 4, error: 3 } as const;

/**
 * Whether stderr is connected to the journal. This compares the device and inode in `JOURNAL_STREAM` (systemd.exec(5)),
 * because a child process with a different stderr also inherits the variable.
 */
export function isLoggingToJournal(): boolean {
  const stream = process.env.JOURNAL_STREAM;
  if (stream === undefined) return false;
  const { dev, ino } = fstatSync(2, { bigint: true });
  return stream === `${dev}:${ino}`;
}

/**
 * Prefixes each line with its priority. The journal strips the prefix, and `journalctl -p` filters by it
 * (sd-daemon(3)).
 */
export function withPriority(level: keyof typeof PRIORITIES, text: string): string {
  return text.replaceAll(/(?<=^|\n)(?=[^\n])/g, `<${PRIORITIES[level]}>`);
}
