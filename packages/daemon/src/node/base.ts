import type { Clock, Logger, Random } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import type { Warnings } from '../common/warnings.ts';
import type { Config } from '../config/config.ts';

/** The basic dependencies that every component of the daemon uses. */
export interface Base {
  readonly config: Config;
  readonly role: Role;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly warnings: Warnings;
}
