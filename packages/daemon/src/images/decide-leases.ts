/** Decides when a host's leases expire. All times are Unix milliseconds, so they remain valid across restarts. */
import { finite } from '@quarry/runtime/schema';
import * as v from 'valibot';

/** A host deletes a private image if no seeder has renewed its lease for this long. */
export const LEASE_MS: number = 14 * 86_400_000;

const leaseSchema = v.object({
  renewedAtMs: finite,
  /** Whether the host has tried to reach a seeder since the lease ran out. */
  isOverdue: v.boolean(),
});

export const leaseStateSchema = v.object({
  version: v.literal(1),
  /** When the last renewal round ran. An image that has no lease yet must have arrived after that. */
  checkedAtMs: finite,
  leases: v.record(v.string(), leaseSchema),
});

export type LeaseState = v.InferOutput<typeof leaseStateSchema>;

interface Round {
  /** The host's private images, indexed by lease name. */
  readonly images: ReadonlyMap<string, { readonly publishedAtMs: number }>;
  readonly renewed: ReadonlySet<string>;
  /** False for the extra round that follows a new seeder connection. That round never expires a lease. */
  readonly isRegular: boolean;
  readonly nowMs: number;
}

/**
 * Computes the new lease state. Call this after the host has tried all seeders. A lease expires only in the second
 * regular round after it runs out, which gives the seeders time to start after a clock jump or a long shutdown.
 */
export function decideLeases(
  before: LeaseState,
  { images, renewed, isRegular, nowMs }: Round,
): { readonly state: LeaseState; readonly expired: ReadonlySet<string> } {
  const leases: LeaseState['leases'] = {};
  const expired = new Set<string>();
  for (const [name, { publishedAtMs }] of images) {
    const lease = before.leases[name] ?? { renewedAtMs: Math.max(before.checkedAtMs, publishedAtMs), isOverdue: false };
    // Cap at the current time, so that a clock that was running ahead does not extend the lease.
    const renewedAtMs = renewed.has(name) ? nowMs : Math.min(nowMs, lease.renewedAtMs);
    const hasEnded = nowMs - renewedAtMs >= LEASE_MS;
    if (hasEnded && isRegular && lease.isOverdue) expired.add(name);
    leases[name] = { renewedAtMs, isOverdue: hasEnded && (isRegular || lease.isOverdue) };
  }
  return { state: { version: 1, checkedAtMs: nowMs, leases }, expired };
}
