/** Interprets nova.conf as oslo.config does. test/oslo-config.test.ts compares the two. */
import { hostname } from 'node:os';

interface NovaOption {
  readonly default: string;
  /** An older `section.name` that Nova still obeys. */
  readonly deprecated?: string;
}

/** The options that Quarry reads, keyed by `section.name`. An empty default means that the option is unset. */
export const NOVA_OPTIONS = {
  'DEFAULT.host': { default: hostname() as string },
  // Nova's own default is its source directory, which every distribution replaces with this one.
  'DEFAULT.state_path': { default: '/var/lib/nova' },
  'DEFAULT.instances_path': { default: '$state_path/instances' },
  'DEFAULT.use_cow_images': { default: 'True' },
  'DEFAULT.force_raw_images': { default: 'True' },
  'DEFAULT.preallocate_images': { default: 'none' },
  'DEFAULT.reserved_host_disk_mb': { default: '0' },
  'compute.max_concurrent_disk_ops': { default: '0' },
  'compute.vmdk_allowed_types': { default: 'streamOptimized,monolithicSparse' },
  'glance.api_servers': { default: '' },
  'glance.enable_rbd_download': { default: 'False' },
  'glance.endpoint_override': { default: '' },
  'glance.timeout': { default: '' },
  'glance.verify_glance_signatures': { default: 'False' },
  'image_cache.subdirectory_name': { default: '_base', deprecated: 'DEFAULT.image_cache_subdirectory_name' },
  'libvirt.images_type': { default: 'default' },
  'libvirt.remote_filesystem_transport': { default: 'ssh' },
  'oslo_concurrency.disable_process_locking': { default: 'False', deprecated: 'DEFAULT.disable_process_locking' },
} as const;

export type NovaKey = keyof typeof NOVA_OPTIONS;

export interface NovaSettings {
  /** A reference to an unset option that is not in `NOVA_OPTIONS`, such as `$my_ip`, remains in the result. */
  readonly text: (key: NovaKey) => string;
  readonly isOn: (key: NovaKey) => boolean;
  readonly list: (key: NovaKey) => readonly string[];
}

const options: ReadonlyMap<string, NovaOption> = new Map(Object.entries(NOVA_OPTIONS));
/** `$$` and `\$` are literal dollar signs. `$name` and `${name}` are references, and can include a section. */
const REFERENCE = /[$\\]\$|\$([a-z_][\w.]*)|\$\{([a-z_][\w.]*)\}/gi;
/** Limits the work for one value, because references can form a cycle or multiply. */
const MAX_REFERENCES = 64;

/** Combines the contents of configuration files. Later texts override earlier ones. */
export function parseNovaSettings(texts: readonly string[]): NovaSettings {
  const files = texts.map((text) => parseIni(text).values).toReversed();
  const find = (key: string): string | undefined => {
    const option = options.get(key);
    // The current name takes precedence over the deprecated one only within a file.
    const values = files.map((file) => file.get(key) ?? file.get(option?.deprecated ?? key));
    return values.find((value) => value !== undefined) ?? option?.default;
  };
  const text = (wanted: NovaKey): string => {
    let references = 0;
    const expand = (key: string): string | undefined =>
      find(key)?.replaceAll(REFERENCE, (reference, plain?: string, braced?: string) => {
        const name = plain ?? braced;
        if (name === undefined) return '$';
        references += 1;
        if (references > MAX_REFERENCES) return reference;
        if (name.includes('.')) return expand(name) ?? reference;
        const inDefault = `DEFAULT.${name}`;
        const inSection = key.replace(/[^.]*$/, name);
        // Nova ignores an option that is written in a section to which it does not belong.
        const isElsewhere = options.has(inDefault) && !options.has(inSection);
        return (isElsewhere ? undefined : expand(inSection)) ?? expand(inDefault) ?? reference;
      });
    return expand(wanted) ?? '';
  };
  return {
    text,
    isOn: (key) => /^(true|yes|on|1)$/i.test(text(key)),
    list: (key) =>
      text(key)
        .split(',')
        .flatMap((item) => item.trim() || []),
  };
}

/**
 * Converts a process's environment to INI text, which must come after the files. For example,
 * `OS_GLANCE__API_SERVERS` sets `api_servers` in `[glance]`. Deprecated names do not apply to variables.
 */
export function settingsInEnvironment(environment: Readonly<Record<string, string>>): string[] {
  return Object.entries(environment).flatMap(([variable, value]) => {
    const [, title, name = ''] = /^OS_([A-Z\d_]+?)__([A-Z\d_]+)$/.exec(variable) ?? [];
    if (title === undefined) return [];
    const key = `${sectionOf(title)}.${name.toLowerCase()}`;
    if (options.values().some(({ deprecated }) => deprecated === key)) return [];
    return [`[${title}]\n${name.toLowerCase()} = "${value.replaceAll(/[\r\n]/g, ' ')}"`];
  });
}

/** Describes the first line that oslo.config cannot parse, without quoting it, because it may contain a password. */
export function findSyntaxError(text: string): string | undefined {
  return parseIni(text).error;
}

function sectionOf(title: string): string {
  return title === 'DEFAULT' ? title : title.toLowerCase();
}

/**
 * Returns the values keyed by `section.name`. Skips invalid lines, and describes the first in `error`. Unlike
 * oslo.config, it accepts options before the first section, whose meaning is clear.
 */
function parseIni(text: string): { readonly values: ReadonlyMap<string, string>; readonly error: string | undefined } {
  const values = new Map<string, string>();
  let error: string | undefined;
  let section = 'DEFAULT';
  /** The option that an indented line would continue. */
  let openKey: string | undefined;
  for (const [index, whole] of text.split(/\r\n?|\n/).entries()) {
    const line = whole.trimEnd();
    const refuse = (why: string): void => void (error ??= `line ${index + 1} ${why}`);
    if (/^[ \t]/.test(line)) {
      if (openKey === undefined) refuse('is indented, but does not continue a value');
      else values.set(openKey, `${values.get(openKey)}\n${line.trimStart()}`);
      continue;
    }
    openKey = undefined;
    if (line === '' || /^[#;]/.test(line)) continue;
    const separator = line.search(/[=:]/);
    if (/^\[.+\]$/.test(line)) section = sectionOf(line.slice(1, -1));
    else if (line.startsWith('[') || separator < 1) refuse('is neither "[section]" nor "option = value"');
    else {
      const value = line.slice(separator + 1).trim();
      openKey = `${section}.${line.slice(0, separator).trim()}`;
      values.set(openKey, /^["']/.test(value) && value[0] === value.at(-1) ? value.slice(1, -1) : value);
    }
  }
  return { values, error };
}
