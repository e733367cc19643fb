import type { PeerId } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import type { Tracker } from '../service.ts';
import { encodeSetting, isGenuine, isHostChange, isNewIn, subjectOf } from './cluster-setting.ts';
import type { ClusterSetting } from './cluster-setting.ts';
import { messagesOf, settingsChannel, settingsOf } from './settings-messages.ts';

/** Keeps the latest setting on each subject and sends it to all members. Passes confirmations on to the issuer. */
export function serveSettings(tracker: Tracker, deps: { readonly cluster: Uint8Array }): void {
  const table = new Map<string, ClusterSetting & { readonly encoded: Uint8Array }>();
  /** By subject. Each host can confirm once. */
  const reports = new Map<string, { readonly to: PeerId; readonly missing: Set<PeerId> }>();
  /** Returns the encoded setting. */
  const keep = (setting: ClusterSetting): Uint8Array => {
    // The error ends the session, so a host cannot make the tracker verify one forged signature after another.
    if (!isGenuine(setting, deps.cluster))
      throw new SwarmError('SWARM_BAD_MESSAGE', 'a cluster setting has a wrong signature');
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
        // The list of hosts has thousands of changes, and a node brings all of them to a restored seeder.
        if (hostChanges.length > 0) context.broadcast({ kind: 'known', settings: hostChanges });
      }
    },
  }));
}
