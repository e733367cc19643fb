import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { findSyntaxError, NOVA_OPTIONS, parseNovaSettings, settingsInEnvironment } from '../src/oslo-config.ts';
import type { NovaKey } from '../src/oslo-config.ts';

/** Prints what Nova's own options make of each case, or null if Nova refuses it, and their deprecated names. */
const READ_WITH_NOVA = `
import json, logging, os, sys, tempfile
import nova.conf
from oslo_concurrency import lockutils
from oslo_config import cfg
logging.disable(logging.CRITICAL)
keys, cases = json.load(sys.stdin)
conf = nova.conf.CONF
conf.set_default('state_path', '/var/lib/nova')
def split(key):
    group, name = key.split('.')
    return name, None if group == 'DEFAULT' else group
def text(key):
    name, group = split(key)
    value = (conf[group] if group else conf)[name]
    return ','.join(value) if isinstance(value, list) else '' if value is None else str(value)
def read(case):
    with tempfile.TemporaryDirectory() as directory:
        for index, content in enumerate(case['files']):
            with open(f'{directory}/{index}.conf', 'w', newline='') as file:
                file.write(content)
        os.environ.clear()
        os.environ.update(case.get('environment', {}))
        try:
            conf(['--config-dir', directory], default_config_files=[])
        except cfg.ConfigFileParseError:
            return None
        return {key: text(key) for key in keys}
def deprecated(key):
    name, group = split(key)
    opts = conf._get_opt_info(name, group)['opt'].deprecated_opts
    return [f'{old.group or group or "DEFAULT"}.{old.name or name}' for old in opts]
print(json.dumps({'values': [read(case) for case in cases], 'deprecated': {key: deprecated(key) for key in keys}}))
`;

interface Case {
  readonly files: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
}

const OLD = '[DEFAULT]\nimage_cache_subdirectory_name = old\ndisable_process_locking = yes\n';
const NEW = '[image_cache]\nsubdirectory_name = new\n[oslo_concurrency]\ndisable_process_locking = off\n';
const CASES: readonly Case[] = [
  ...[
    '',
    '[Libvirt]\nimages_type = raw\n[GLANCE]\nverify_glance_signatures = True',
    '[default]\nhost = ignored\n[DEFAULT]\nHost = ignored\n[ libvirt ]\nimages_type = raw',
    '[libvirt]\nimages_type = rbd\n[glance]\n[LIBVIRT]  \nimages_type: lvm',
    '[DEFAULT]\r\nhost = one\r\n\r\n[libvirt]\rimages_type = raw\r',
    '[DEFAULT]\nhost = "quoted"\nstate_path = \'"twice"\'\n[glance]\nendpoint_override = http://a:1/b=c # kept',
    '[glance]\napi_servers =\n  http://a,\n\thttp://b,\n; comment\nendpoint_override = a\n  # continued',
    '[DEFAULT]\nhost = c1\nstate_path = /srv/$host\ninstances_path = ${state_path}/${host}_vms',
    '[DEFAULT]\nmy_ip = 10.0.0.1\n[glance]\nendpoint_override = http://$my_ip:9292\napi_servers = $endpoint_override',
    '[glance]\nnum_retries = 7\ntimeout = $num_retries\n[DEFAULT]\nhost = c$glance.num_retries\ninstances_path = /${libvirt.images_type}',
    '[DEFAULT]\ninstances_path = /a$$host/\\$host/$/$1/${/$',
    '[DEFAULT]\nforce_raw_images = 0\nuse_cow_images = $force_raw_images\nreserved_host_disk_mb = "2048"',
    '[image_cache]\nhost = ignored\nsubdirectory_name = _base_$host',
    '[compute]\nvmdk_allowed_types =\nmax_concurrent_disk_ops = 2\n[glance]\ntimeout =\napi_servers = ,',
    OLD,
    NEW + OLD,
    // Nova refuses these.
    '[glance]\n  endpoint_override = a',
    '[glance]\ntimeout = 1\n\n  2',
    '[glance] # comment',
    '[]',
    '[glance]\nendpoint_override',
    '[glance]\n= a',
  ].map((file) => ({ files: [file] })),
  { files: [OLD, NEW] },
  { files: [NEW, OLD] },
  { files: ['[DEFAULT]\ninstances_path = $state_path/a\nstate_path = /first', '[DEFAULT]\nstate_path = /second'] },
  {
    files: [OLD],
    environment: {
      OS_DEFAULT__HOST: 'c2',
      OS_GLANCE__ENDPOINT_OVERRIDE: '"quoted"',
      OS_DEFAULT__INSTANCES_PATH: '/$host',
      OS_DEFAULT__DISABLE_PROCESS_LOCKING: 'false',
      OS_IMAGE_CACHE__SUBDIRECTORY_NAME: 'variable',
      OS_libvirt__images_type: 'raw',
    },
  },
];

const KEYS = Object.keys(NOVA_OPTIONS) as NovaKey[];

/** Returns the values in the form in which Python prints them. */
function readWithQuarry({ files, environment = {} }: Case): Record<string, string> | null {
  if (files.some((file) => findSyntaxError(file) !== undefined)) return null;
  const { text, isOn, list } = parseNovaSettings([...files, ...settingsInEnvironment(environment)]);
  const print = (key: NovaKey): string => {
    if (['True', 'False'].includes(NOVA_OPTIONS[key].default)) return isOn(key) ? 'True' : 'False';
    return ['glance.api_servers', 'compute.vmdk_allowed_types'].includes(key) ? list(key).join() : text(key);
  };
  return Object.fromEntries(KEYS.map((key) => [key, print(key)]));
}

describeWith(['python3-nova'], "Nova's own options and parser", () => {
  test('agree with Quarry on every value, default, deprecated name and syntax error', () => {
    const input = JSON.stringify([KEYS, CASES]);
    const nova = JSON.parse(execFileSync('/usr/bin/python3', ['-B', '-c', READ_WITH_NOVA], { input }).toString());
    for (const [index, one] of CASES.entries())
      expect.soft(readWithQuarry(one), JSON.stringify(one)).toEqual(nova.values[index]);
    for (const [key, option] of Object.entries(NOVA_OPTIONS))
      expect.soft('deprecated' in option ? [option.deprecated] : [], key).toEqual(nova.deprecated[key]);
  });
});

test('stops expanding references that form a cycle', () => {
  const { text } = parseNovaSettings(['[libvirt]\nimages_type = raw\n[DEFAULT]\nhost = $host$host']);
  expect(text('libvirt.images_type')).toBe('raw');
  expect(text('DEFAULT.host')).toMatch(/^(\$host){2,100}$/);
});
