import { systemClock } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { PassthroughReason } from '@quarry/tracker';

/** Warning topic: a seeder needs qemu-img but cannot run it. */
export const QEMU_IMG_TOPIC = 'qemu-img';

/** Warning topic: no seeder signed an image, so this host read it from Glance. */
export const UNSIGNED_TOPIC = 'unsigned';
/** Warning topic: an image is not visible to the seeder's Glance account. */
export const HIDDEN_TOPIC = 'account';
/** Warning topic: this node is running but not serving Nova, whose requests are forwarded to Glance. */
export const PASSTHROUGH_TOPIC = 'passthrough';
/** Warning topic: this node's cache disk is failing. */
export const CACHE_TOPIC = 'cache';
/** Warning topic: this host is not connected to any seeder. */
export const ISOLATED_TOPIC = 'isolated';
/** Warning topic: hosts can connect to each other, but chunk transfers fail. */
export const DATA_TOPIC = 'data';

/** How long to report a file that was found damaged at startup. The daemon has no later event that could clear it. */
export const DAMAGE_WARNING_MS: number = 24 * 3_600_000;

/** A warning, with a machine-readable topic and a human-readable message. */
export interface Warning {
  readonly topic: string;
  readonly message: string;
}

export type Warnings = ReturnType<typeof createWarnings>;

/** Returns the reason why this node is in passthrough mode, or undefined if it is serving Nova's requests. */
export function passthroughReasonOf(warnings: Pick<Warnings, 'find'>): PassthroughReason | undefined {
  if (warnings.find(PASSTHROUGH_TOPIC) !== undefined) return 'gateway';
  return warnings.find(CACHE_TOPIC) === undefined ? undefined : 'cache';
}

/**
 * Tracks the daemon's current problems for `quarry status`. While a topic is active, only its first message is logged.
 */
export function createWarnings({ logger, clock = systemClock }: { readonly logger: Logger; readonly clock?: Clock }) {
  const warnings = new Map<string, { readonly message: string; readonly untilMs: number }>();
  const find = (topic: string): string | undefined => {
    const warning = warnings.get(topic);
    return warning && clock.now() < warning.untilMs ? warning.message : undefined;
  };
  return {
    get all(): readonly Warning[] {
      return [...warnings].flatMap(([topic, { message }]) => (find(topic) === undefined ? [] : { topic, message }));
    },
    find,
    /**
     * Sets or replaces the warning for `topic`, or clears it if `message` is undefined. A warning about a one-time
     * event expires after `forMs`.
     */
    set(topic: string, message: string | undefined, { forMs = Infinity }: { readonly forMs?: number } = {}): void {
      if (message === undefined) return void warnings.delete(topic);
      if (find(topic) === undefined) logger.warn(message, { topic });
      warnings.set(topic, { message, untilMs: clock.now() + forMs });
    },
  };
}
