/** The section `[pins]` belongs to its feature. The core must know its limits, too. */
import type { Config } from './config.ts';

export interface PinLimits {
  readonly maxBytes: number;
  readonly shelvedReplicas: number;
  readonly recentMs: number;
}

/** The part of the cache that pins may fill. The rest is for new images. */
export const MAX_PINNED_PART = 0.8;

/** The configuration must have the settings of all features. */
export function pinLimitsOf(config: Config): PinLimits {
  return (config as Config & { readonly pins: PinLimits }).pins;
}
