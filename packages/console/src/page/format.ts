// These formats match the CLI's.
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];

export function formatBytes(bytes: number): string {
  const step = bytes < 1 ? 0 : Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log2(bytes) / 10));
  const amount = bytes / 1024 ** step;
  return `${step === 0 ? Math.round(amount) : amount.toFixed(amount < 10 ? 2 : 1)}\u00a0${BYTE_UNITS[step]}`;
}

export function formatRate(bytesPerSecond: number): string {
  return `${formatBytes(bytesPerSecond)}/s`;
}

export function formatDuration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)}\u00a0ms`;
  if (ms < 119_950) return `${(ms / 1000).toFixed(1)}\u00a0s`;
  const minutes = Math.round(ms / 60_000);
  if (minutes < 120) return `${minutes}\u00a0min`;
  if (minutes < 48 * 60) return `${(minutes / 60).toFixed(1)}\u00a0h`;
  return `${Math.round(minutes / 1440)}\u00a0days`;
}

/** Like `formatDuration`, but includes seconds for durations under an hour, so that hosts' times can be compared. */
export function formatElapsed(ms: number): string {
  const seconds = Math.round(ms / 1000);
  if (seconds < 120 || seconds >= 3600) return formatDuration(ms).replace('.0', '');
  return `${Math.floor(seconds / 60)}\u00a0min${seconds % 60 === 0 ? '' : ` ${seconds % 60}\u00a0s`}`;
}

/** Formats a fraction as a percentage. Only exactly 0 and 1 are shown as 0% and 100%. */
export function formatPercent(fraction: number): string {
  if (fraction <= 0) return '0%';
  if (fraction >= 1) return '100%';
  const percent = Math.min(99.9, Math.max(0.1, fraction * 100));
  return `${percent < 10 || percent > 99 ? percent.toFixed(1) : percent.toFixed(0)}%`;
}

export function formatCount(count: number): string {
  return Math.round(count)
    .toString()
    .replaceAll(/\B(?=(\d{3})+$)/g, ',');
}

const two = (value: number): string => String(value).padStart(2, '0');

/** Formats the time of day in the local time zone. */
export function formatTime(atMs: number): string {
  const at = new Date(atMs);
  return `${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}`;
}

export function formatDateTime(atMs: number): string {
  const at = new Date(atMs);
  return `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())} ${formatTime(atMs)}`;
}

/**
 * Returns a host's display name: its address, or its shortened peer ID if the address is unknown, as in a
 * single-machine cluster.
 */
export function hostName({ host, node }: { readonly host: string; readonly node: string }): string {
  return host === '' ? shortPeer(node) : host;
}

/** Shortens every peer ID in a text. */
export function withShortPeers(text: string): string {
  return text.replaceAll(/12D3KooW\w{30,}/g, shortPeer);
}

/** Shortens a peer ID to its last characters, because all peer IDs share the same prefix. */
export function shortPeer(peer: string): string {
  return peer.length <= 12 ? peer : `…${peer.slice(-8)}`;
}

export function sentence(text: string): string {
  const beginsWithName = /^[a-z-]+([._]\w|\d)/.test(text); // such as cache.maxBytes or compute-12
  const begun = beginsWithName ? text : text.charAt(0).toUpperCase() + text.slice(1);
  return /[.!?…]$/.test(begun) ? begun : `${begun}.`;
}

/** Formats a count with its noun, such as `1 host` or `300 hosts`. */
export function counted(count: number, noun: string): string {
  return `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`;
}
