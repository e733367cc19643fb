import type { PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';
import { decodeSetting } from './cluster-setting.ts';
import type { ClusterSetting } from './cluster-setting.ts';

/** Both directions use this message. */
export interface SettingsMessage {
  /** Signed settings. `confirmed`: the one that the host follows now. */
  readonly settings: readonly Uint8Array[];
  /** `issued`: the issuer waits for confirmations. */
  readonly kind: 'known' | 'issued' | 'confirmed';
  /** In a confirmation that the tracker passes on: the host that has confirmed. */
  readonly peer?: PeerId | undefined;
}

const MAX_PER_MESSAGE = 1024;

const message = pb.message<SettingsMessage>('SettingsMessage', {
  settings: [1, pb.repeated(pb.bytes(512), MAX_PER_MESSAGE)],
  kind: [2, pb.oneOf(['known', 'issued', 'confirmed'])],
  peer: [3, pb.optional(pb.peerId)],
});

export const settingsChannel: Channel<SettingsMessage, SettingsMessage> = {
  number: channelNumbers.settings,
  update: message,
  notice: message,
};

/** Whether the message ends a list of `messagesOf`. */
export function isLastMessage({ settings }: SettingsMessage): boolean {
  return settings.length < MAX_PER_MESSAGE;
}

/** The messages with these encoded settings. The last one is never full, and may be empty. */
export function messagesOf(all: readonly Uint8Array[]): SettingsMessage[] {
  return Array.from({ length: Math.floor(all.length / MAX_PER_MESSAGE) + 1 }, (_, at) => ({
    kind: 'known',
    settings: all.slice(at * MAX_PER_MESSAGE, (at + 1) * MAX_PER_MESSAGE),
  }));
}

/** Skips settings of later versions. */
export function settingsOf({ settings }: SettingsMessage): ClusterSetting[] {
  return settings.flatMap((bytes) => {
    try {
      return [decodeSetting(bytes)];
    } catch {
      return []; // a later version has written it
    }
  });
}
