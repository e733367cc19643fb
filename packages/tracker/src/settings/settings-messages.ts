import type { PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import { channelNumbers } from '../service.ts';
import type { Channel } from '../service.ts';
import { decodeSetting } from './cluster-setting.ts';
import type { ClusterSetting } from './cluster-setting.ts';

/** Used in both directions. */
export interface SettingsMessage {
  /** Signed settings. For `confirmed`, the setting that the host has just applied. */
  readonly settings: readonly Uint8Array[];
  /** `issued` means that the issuer is waiting for confirmations. */
  readonly kind: 'known' | 'issued' | 'confirmed';
  /** In a confirmation forwarded by the tracker, the host that confirmed. */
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

/** Whether this is the last message in a sequence created by `messagesOf`. */
export function isLastMessage({ settings }: SettingsMessage): boolean {
  return settings.length < MAX_PER_MESSAGE;
}

/** Splits encoded settings into messages. The last message is never full, and may be empty. */
export function messagesOf(all: readonly Uint8Array[]): SettingsMessage[] {
  return Array.from({ length: Math.floor(all.length / MAX_PER_MESSAGE) + 1 }, (_, at) => ({
    kind: 'known',
    settings: all.slice(at * MAX_PER_MESSAGE, (at + 1) * MAX_PER_MESSAGE),
  }));
}

/** Decodes the settings in a message, skipping those from later versions. */
export function settingsOf({ settings }: SettingsMessage): ClusterSetting[] {
  return settings.flatMap((bytes) => {
    try {
      return [decodeSetting(bytes)];
    } catch {
      return []; // written by a later version
    }
  });
}
