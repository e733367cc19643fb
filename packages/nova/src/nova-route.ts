import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { NovaFiles } from './nova-settings.ts';
import { parseNovaSettings } from './oslo-config.ts';

export const PLUG_IN_SETTINGS = '/etc/nova/quarry.conf';

/** The settings that decide where nova-compute sends its image requests. */
export interface NovaRoute {
  /** `[glance] endpoint_override`, or empty if it is unset. */
  readonly endpoint: string;
  readonly hasApiServers: boolean;
  readonly downloadsFromCeph: boolean;
  readonly hasPlugIn: boolean;
  /** Nova's `*_proxy` variables. The proxies' URLs are masked, because they can contain passwords. */
  readonly proxyVariables: Readonly<Record<string, string>>;
}

/** `root` is the root directory as seen by nova-compute. */
export function routeOf({ texts, environment = {} }: NovaFiles, root: string): NovaRoute {
  const settings = parseNovaSettings(texts);
  const proxies = Object.entries(environment).filter(([name]) => /_proxy$/i.test(name));
  return {
    endpoint: settings.text('glance.endpoint_override'),
    hasApiServers: settings.list('glance.api_servers').length > 0,
    downloadsFromCeph: settings.isOn('glance.enable_rbd_download'),
    hasPlugIn: existsSync(join(root, PLUG_IN_SETTINGS)),
    proxyVariables: Object.fromEntries(
      proxies.map(([name, value]) => [name, /^no_proxy$/i.test(name) ? value : value && 'set']),
    ),
  };
}
