import { counted } from '@quarry/runtime';

/** The hosts that run a given version of Quarry. */
export interface VersionGroup {
  readonly version: string;
  /** Whether another host runs a newer version. */
  readonly isBehind: boolean;
  readonly hosts: readonly string[];
}

const MAX_NAMED_HOSTS = 5;
const MAX_LINES = 4;
const byNumbers = (a: string, b: string): number => a.localeCompare(b, 'en', { numeric: true });

/** Groups hosts by version, newest first. */
export function groupByVersion(hosts: readonly { readonly host: string; readonly version: string }[]): VersionGroup[] {
  return [...Map.groupBy(hosts, ({ version }) => version)]
    .sort(([a], [b]) => compareVersions(b, a))
    .map(([version, group], index) => ({
      version,
      isBehind: index > 0,
      hosts: group.map(({ host }) => host || '?').sort(byNumbers),
    }));
}

/**
 * Compares versions as specified by semver.org, except that the build metadata after "+" is significant, because
 * packages record their commit time there.
 */
function compareVersions(a: string, b: string): number {
  const first = partsOf(a);
  const second = partsOf(b);
  return (
    byNumbers(first.release, second.release) ||
    Number(first.preRelease === '') - Number(second.preRelease === '') ||
    byNumbers(first.preRelease, second.preRelease) ||
    byNumbers(a, b)
  );
}

function partsOf(version: string): { readonly release: string; readonly preRelease: string } {
  const [, release = '', preRelease = ''] = /^([\d.]*)([^+]*)/.exec(version) ?? [];
  return { release, preRelease };
}

/** Returns one line per version, listing the hosts that are out of date. */
export function versionLines(groups: readonly VersionGroup[]): string[] {
  const lines = groups.map(({ version, isBehind, hosts }) => {
    const name = version || 'an unknown version';
    if (groups.length === 1) return `${name} on ${hosts.length === 1 ? 'this host' : `all ${hosts.length} hosts`}`;
    const more = hosts.length - MAX_NAMED_HOSTS;
    const names = `${hosts.slice(0, MAX_NAMED_HOSTS).join(', ')}${more > 0 ? ` and ${more} more` : ''}`;
    return `${name} on ${counted(hosts.length, 'host')}${isBehind ? `, outdated: ${names}` : ''}`;
  });
  const more = lines.length - MAX_LINES;
  return [...lines.slice(0, MAX_LINES), ...(more > 0 ? [`and ${counted(more, 'older version')}`] : [])];
}
