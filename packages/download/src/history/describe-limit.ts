/** Names a configured limit, and says how to change it. Hosts appear as peer IDs. */
import { counted, formatBytes } from '@quarry/runtime';
import type { Limit } from './limit-log.ts';

export function isStoreLimit({ name }: Limit): boolean {
  return name === 'origin' || name === 'pause';
}

export function limitText({ name, peer = 'this host', bytesPerSecond, reads }: Limit): string {
  if (name === 'pause') return `${peer} was paused`;
  const values = [
    ...(bytesPerSecond === undefined ? [] : [`${formatBytes(bytesPerSecond)}/s`]),
    ...(reads === undefined ? [] : [counted(reads, 'concurrent read')]),
  ];
  const limit = name === 'origin' ? 'Glance read limit' : `${name} limit on ${peer}`;
  return values.length === 0 ? limit : `${limit} (${values.join(', ')})`;
}

export function limitFix({ name, peer = 'this host', bytesPerSecond, reads }: Limit): string {
  if (name === 'pause')
    return `After the maintenance, run "quarry resume" on ${peer}, or "quarry resume --cluster" on a seeder.`;
  if (name !== 'origin')
    return `Run "quarry limits --${name}-rate RATE" on ${peer}, or raise limits.${name}BytesPerSecond there.`;
  const hasRate = bytesPerSecond !== undefined || reads === undefined;
  const options = [
    ...(hasRate ? ['--origin-rate RATE'] : []),
    ...(reads === undefined ? [] : ['--origin-reads COUNT']),
  ];
  const settings = [
    ...(hasRate ? ['limits.originBytesPerSecond'] : []),
    ...(reads === undefined ? [] : ['limits.originReads']),
  ];
  return `If the Glance store can send more, run "quarry limits ${options.join(' ')} --cluster" on a seeder, or raise ${settings.join(' or ')} on every seeder.`;
}
