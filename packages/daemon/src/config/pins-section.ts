/** The `[pins]` limits that the core needs. The full section is declared by its feature. */
import type { Config } from './config.ts';

export interface PinLimits {
  readonly maxBytes: number;
  readonly shelvedReplicas: number;
  readonly singleGroup: boolean;
  readonly recentMs: number;
}

/** The fraction of the cache that pins can occupy. The rest is reserved for new images. */
export const MAX_PINNED_FRACTION = 0.8;

/** Returns the `[pins]` limits. `config` must have been loaded with the settings of all features. */
export function pinLimitsOf(config: Config): PinLimits {
  return (config as Config & { readonly pins: PinLimits }).pins;
}
