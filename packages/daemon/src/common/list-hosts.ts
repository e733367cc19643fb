import type { NamedHost } from '@quarry/summaries';

/** The number of hosts that `listHosts` names. */
export const MAX_LISTED_HOSTS = 10;

/** Formats a list such as "c1, c2 and 98 more". */
export function listHosts(hosts: readonly Pick<NamedHost, 'host'>[]): string {
  const more = hosts.length - MAX_LISTED_HOSTS;
  const names = hosts.slice(0, MAX_LISTED_HOSTS).map(({ host }) => host);
  return `${names.join(', ')}${more > 0 ? ` and ${more} more` : ''}`;
}
