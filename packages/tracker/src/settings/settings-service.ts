import type { PeerId } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import type { Tracker } from '../service.ts';
import { encodeSetting, isSignedByCluster, isHostChange, isNewIn, subjectOf } from './cluster-setting.ts';
import type { ClusterSetting } from './cluster-setting.ts';
import { messagesOf, settingsChannel, settingsOf } from './settings-messages.ts';

/**
 * Stores the latest setting for each subject, distributes it to all members, and forwards confirmations to the issuer.
 */
export function serveSettings(tracker: Tracker, deps: { readonly cluster: Uint8Array }): void {
  const table = new Map<string, ClusterSetting & { readonly encoded: Uint8Array }>();
  /** Pending confirmations by subject. Each host can confirm only once. */
  const reports = new Map<string, { readonly to: PeerId; readonly missing: Set<PeerId> }>();
  /** Verifies and stores a setting, and returns its encoding. */
  const keep = (setting: ClusterSetting): Uint8Array => {
    // Throwing closes the session, so a host cannot make the tracker verify an endless series of forged signatures.
    if (!isSignedByCluster(setting, deps.cluster))
      throw new SwarmError('SWARM_BAD_MESSAGE', 'a cluster setting has an invalid signature');
    const encoded = encodeSetting(setting);
    table.set(subjectOf(setting), { ...setting, encoded });
    return encoded;
  };
  tracker.serve(settingsChannel, (context) => ({
    join({ peer }) {
      const all = Array.from(table.values(), ({ encoded }) => encoded);
      for (const message of messagesOf(all)) context.send(peer, message);
    },
    update({ peer }, update) {
      const { kind } = update;
      const settings = settingsOf(update);
      if (kind === 'confirmed') {
        for (const setting of settings) {
          const subject = subjectOf(setting);
          const report = table.get(subject)?.issuedAtMs === setting.issuedAtMs ? reports.get(subject) : undefined;
          if (report?.missing.delete(peer)) context.send(report.to, { kind, settings: [encodeSetting(setting)], peer });
        }
        return;
      }
      const hostChanges: Uint8Array[] = [];
      try {
        for (const setting of settings) {
          if (!isNewIn(table, setting)) continue;
          const encoded = keep(setting);
          if (isHostChange(setting.change)) {
            hostChanges.push(encoded);
            continue;
          }
          const others = [...context.sessions.keys()].filter((other) => other !== peer);
          reports.set(subjectOf(setting), { to: peer, missing: new Set(kind === 'issued' ? others : []) });
          for (const other of others) context.send(other, { kind, settings: [encoded] });
        }
      } finally {
        // Broadcast host list changes as one batch, because a node uploads thousands of entries to a restored seeder.
        if (hostChanges.length > 0) context.broadcast({ kind: 'known', settings: hostChanges });
      }
    },
  }));
}
