import type { PeerId } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import type { Tracker } from '../service.ts';
import { encodeSetting, isGenuine, isNewIn, subjectOf } from './cluster-setting.ts';
import type { ClusterSetting } from './cluster-setting.ts';
import { messagesOf, settingsChannel, settingsOf } from './settings-messages.ts';

/** Keeps the latest setting on each subject and sends it to all members. Passes confirmations on to the issuer. */
export function serveSettings(tracker: Tracker, deps: { readonly cluster: Uint8Array }): void {
  const table = new Map<string, ClusterSetting>();
  /** By subject. Each host can confirm once. */
  const reports = new Map<string, { readonly to: PeerId; readonly missing: Set<PeerId> }>();
  tracker.serve(settingsChannel, (context) => ({
    join({ peer }) {
      for (const message of messagesOf(table.values())) context.send(peer, message);
    },
    update({ peer }, update) {
      const { kind } = update;
      for (const setting of settingsOf(update)) {
        const subject = subjectOf(setting);
        const settings = [encodeSetting(setting)];
        if (kind === 'confirmed') {
          const report = table.get(subject)?.issuedAtMs === setting.issuedAtMs ? reports.get(subject) : undefined;
          if (report?.missing.delete(peer)) context.send(report.to, { kind, settings, peer });
        } else if (isNewIn(table, setting)) {
          // The error ends the session, so a host cannot make the tracker verify one forged signature after another.
          if (!isGenuine(setting, deps.cluster))
            throw new SwarmError('SWARM_BAD_MESSAGE', 'a cluster setting has a wrong signature');
          table.set(subject, setting);
          const others = [...context.sessions.keys()].filter((other) => other !== peer);
          reports.set(subject, { to: peer, missing: new Set(kind === 'issued' ? others : []) });
          for (const other of others) context.send(other, { kind, settings });
        }
      }
    },
  }));
}
