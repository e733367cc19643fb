/** Decides when the leases of a host end. All times are Unix milliseconds, so they count across restarts. */
import { finite } from '@quarry/runtime/schema';
import * as v from 'valibot';

/** A host deletes a private image if no seeder has renewed its lease for this time. */
export const LEASE_MS: number = 14 * 86_400_000;

const leaseSchema = v.object({
  renewedAtMs: finite,
  /** Whether the host has tried to reach a seeder since the end of the lease. */
  isOverdue: v.boolean(),
});

export const leaseStateSchema = v.object({
  version: v.literal(1),
  /** Time of the last round. An image without a lease has arrived since then. */
  checkedAtMs: finite,
  leases: v.record(v.string(), leaseSchema),
});

export type LeaseState = v.InferOutput<typeof leaseStateSchema>;

interface Round {
  /** The private images of the host, by the name of their lease. */
  readonly images: ReadonlyMap<string, { readonly publishedAtMs: number }>;
  readonly renewed: ReadonlySet<string>;
  /** False for the extra round after a new connection, which expires nothing. */
  readonly isRegular: boolean;
  readonly nowMs: number;
}

/**
 * Call it after the host has tried all seeders. A lease expires in the second regular round after its end. So after a
 * jump of the clock, or a long shutdown, the seeders have time to start.
 */
export function decideLeases(
  before: LeaseState,
  { images, renewed, isRegular, nowMs }: Round,
): { readonly state: LeaseState; readonly expired: ReadonlySet<string> } {
  const leases: LeaseState['leases'] = {};
  const expired = new Set<string>();
  for (const [name, { publishedAtMs }] of images) {
    const lease = before.leases[name] ?? { renewedAtMs: Math.max(before.checkedAtMs, publishedAtMs), isOverdue: false };
    // A clock that was ahead must not make the lease longer.
    const renewedAtMs = renewed.has(name) ? nowMs : Math.min(nowMs, lease.renewedAtMs);
    const hasEnded = nowMs - renewedAtMs >= LEASE_MS;
    if (hasEnded && isRegular && lease.isOverdue) expired.add(name);
    leases[name] = { renewedAtMs, isOverdue: hasEnded && (isRegular || lease.isOverdue) };
  }
  return { state: { version: 1, checkedAtMs: nowMs, leases }, expired };
}
