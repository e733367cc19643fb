import type { LimitsView } from '@quarry/console';
import type { QuarrySwarm } from '@quarry/swarm';
import { finiteOrNull } from '../json.ts';

/** Null means no limit: JSON has no Infinity. */
export function limitsOf(rates: ReturnType<QuarrySwarm['rates']>): LimitsView {
  return {
    uploadBytesPerSecond: finiteOrNull(rates.uploadBytesPerSecond),
    downloadBytesPerSecond: finiteOrNull(rates.downloadBytesPerSecond),
    originBytesPerSecond: finiteOrNull(rates.originBytesPerSecond),
    originReads: finiteOrNull(rates.originReads),
  };
}
