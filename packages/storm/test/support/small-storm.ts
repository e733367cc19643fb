import { expandScenario, scenarioFrom } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';

/**
 * Returns a scenario in which four hosts with 10 Mbit/s links concurrently unshelve one 1 MiB image. `more` is
 * additional TOML.
 */
export function smallStorm(more = '', options: { readonly hosts?: number; readonly seed?: number } = {}): Storm {
  const text = `about = "small"\n[hosts]\ncount = 4\nlink = "10Mbit/s"\n[[images]]\nname = "image"\nsize = "1MiB"\n[[unshelves]]\nimages = "image"\n${more}`;
  return expandScenario(scenarioFrom(text, 'small.toml'), { seed: 1, ...options });
}
