import { resolve } from 'node:path';

export const SERVICE_CACHE: string = resolve(import.meta.dirname, '../../../../node_modules/.cache/quarry-glance');

/** Returns a clean environment for an OpenStack service, without inherited variables such as OS_* and proxies. */
export function serviceEnvironment(dir: string): Record<string, string> {
  return {
    PATH: '/usr/bin:/bin',
    HOME: dir,
    LANG: 'C.UTF-8',
    PYTHONPATH: resolve(import.meta.dirname, 'python'),
    PYTHONDONTWRITEBYTECODE: '1',
    // Without a shared cache, each service would scan all Python packages for plugins again.
    XDG_CACHE_HOME: SERVICE_CACHE,
  };
}
