import type { AbortOptions } from '@quarry/runtime';
import type { DiskWriter, HostProblem } from '../writer/disk-writer.ts';
import type { Finding } from './finding.ts';

/** Tracks whether the disk writer has stopped preparing files because Nova rejects them. */
export interface RejectionWatch {
  /** The result of the last `check`. */
  isStopped(): boolean;
  /** Makes the next `check` query the disk writer, which is too costly to do after every unshelve. */
  suspect(): void;
  check(options: AbortOptions): Promise<readonly Finding[]>;
}

export function watchRejections(writer: Pick<DiskWriter, 'status'>): RejectionWatch {
  let isSuspected = true;
  let problem: HostProblem | undefined;
  return {
    isStopped: () => problem !== undefined,
    suspect: () => void (isSuspected = true),
    async check(options) {
      if (isSuspected || problem) {
        isSuspected = false;
        const status = await writer.status(options).catch(() => undefined); // `checkBaseFiles` reports the error
        if (status) problem = status.problems.find(({ isRejection }) => isRejection);
        else isSuspected = true;
      }
      if (!problem) return [];
      const { message, advice } = problem;
      return [
        { check: 'slow unshelves', level: 'warning', message, advice, cause: 'nova-rejects', slowsUnshelves: true },
      ];
    },
  };
}
