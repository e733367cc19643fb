// Compares Quarry's Glance policy, and its reading of policy files, with the verdicts of Glance's own policy engine.
// QUARRY_GLANCE_PYTHON selects an interpreter that has another release of Glance.
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { runInProcess } from '@quarry/rig';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { checkPolicy } from '../../packages/daemon/src/features/doctor/checks/policy.ts';
import { findOpenRules } from '../../packages/daemon/src/features/doctor/glance-policy/find-open-rules.ts';
import { quarryPolicy } from '../../packages/daemon/src/features/doctor/glance-policy/quarry-policy.ts';
import {
  readGlancePolicy,
  rulesOf,
} from '../../packages/daemon/src/features/doctor/glance-policy/read-glance-policy.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

const guide = readFileSync(new URL('../../docs/install.md', import.meta.url), 'utf8');
const [, GUIDE = ''] = /^```yaml\n(.*?)^```/ms.exec(guide) ?? [];

const root = mkdtempSync(join(tmpdir(), 'quarry-policy-'));
afterAll(() => rmSync(root, { recursive: true }));

function directoryWith(files: Readonly<Record<string, string | Uint8Array>>): string {
  const directory = mkdtempSync(join(root, 'glance-'));
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), content);
  }
  return directory;
}

const withQuarry = (own: string, quarry: string): string =>
  directoryWith({ 'policy.yaml': own, 'policy.d/quarry.yaml': quarry });
const rulesIn = (directory: string) => rulesOf(readGlancePolicy(directory).files);
const generate = (own: string): string => stringify(quarryPolicy(rulesIn(directoryWith({ 'policy.yaml': own }))));
const doctor = (directory: string): string[] =>
  checkPolicy([], directory).map(({ level, message }) => `${level}: ${message}`);

const IMAGE_WRITES = `add_image delete_image modify_image upload_image copy_image set_image_location
  delete_image_location add_member delete_member modify_member deactivate reactivate`.split(/\s+/);
const WRITES = [...IMAGE_WRITES, 'add_image_location', 'add_metadef_namespace', 'cache_image', 'cache_delete'];
const READS = ['get_images', 'get_image', 'download_image'];
const setting = (names: readonly string[], rule: string): string => names.map((name) => `${name}: ${rule}\n`).join('');

/** The guide's policy has no rule of these names. */
const SEPARATE = [
  '',
  setting(['add_image', 'modify_image', 'delete_image'], 'role:admin'),
  setting(['deactivate', 'reactivate'], 'role:admin'),
  setting(['get_image_location', 'set_image_location', 'delete_image_location'], '""'),
  setting(['add_member', 'delete_member'], '"!"'),
  ...['delete_image', 'modify_image', 'reactivate', 'metadef_admin'].map((name) => `${name}: ""`),
  'delete_image:',
  'delete_image: []',
  'delete_image: [["role:admin"], ["role:member", "project_id:%(owner)s"]]',
  'delete_image: NOT role:guest',
  'delete_image: rule:unprotected or role:admin\nunprotected: False:%(protected)s',
  'delete_image: (project_id:%(owner)s and False:%(protected)s) or rule:context_is_admin',
  'copy_image: "\'public\':%(visibility)s"',
  'add_member: rule:download_image',
];
const OVERLAPPING = [
  setting([...IMAGE_WRITES, ...READS, 'default', 'communitize_image', 'get_metadef_namespaces'], '""'),
  'default: role:admin',
  'context_is_admin: role:admin or role:operator',
  'download_image: role:admin\nupload_image: role:operator\nget_image: role:admin or project_id:%(owner)s',
];

describeWithOpenStack("Glance's policy engine", () => {
  describe.for([false, true])('with enforce_new_defaults = %s', (isNew) => {
    const grants = new Map<string, Record<'before' | 'guide' | 'generated', string[]>>();
    beforeAll(() => {
      const all = [...SEPARATE, ...OVERLAPPING];
      const cases = all.flatMap((own) => ['', GUIDE, generate(own)].map((quarry) => [withQuarry(own, quarry), isNew]));
      const script = new URL('../openstack/policy-grants.py', import.meta.url).pathname;
      const python = process.env.QUARRY_GLANCE_PYTHON ?? '/usr/bin/python3';
      const output = execFileSync(python, ['-B', script], { input: JSON.stringify(cases), maxBuffer: 2 ** 26 });
      const results = JSON.parse(output.toString()) as string[][];
      for (const own of all) {
        const [before = [], ofGuide = [], generated = []] = results.splice(0, 3);
        grants.set(own, { before, guide: ofGuide, generated });
      }
    });
    // The seeder's user can also obtain a token without a project, so no such token may create an image.
    const ofOthers = (all: readonly string[] = []) => all.filter((one) => !/^(quarry|unscoped add_image) /.test(one));
    const rulesOfQuarry = (all: readonly string[] = []) => all.flatMap((one) => /^quarry (\w+)/.exec(one)?.[1] ?? []);

    test.for([...SEPARATE, ...OVERLAPPING])('the generated policy makes only the role read-only, with %j', (own) => {
      const { before, generated } = grants.get(own) ?? {};
      expect(before).toContain('admin context_is_admin request');
      expect(ofOthers(generated)).toEqual(ofOthers(before));
      expect(rulesOfQuarry(generated)).toEqual(expect.arrayContaining([...READS, 'context_is_admin']));
      expect(rulesOfQuarry(generated).filter((name) => WRITES.includes(name))).toEqual([]);
      expect(doctor(withQuarry(own, generate(own)))).toEqual([expect.stringMatching(/^ok: .*denies deletion/)]);
    });

    test.for(SEPARATE)("the guide's policy leaves other users' rights unchanged, with %j", (own) => {
      expect(ofOthers(grants.get(own)?.guide)).toEqual(ofOthers(grants.get(own)?.before));
    });

    test.for(SEPARATE)("doctor finds exactly the writes that the guide's policy leaves open, with %j", (own) => {
      const allowed = new Set(rulesOfQuarry(grants.get(own)?.guide).filter((name) => WRITES.includes(name)));
      const found = findOpenRules(rulesIn(withQuarry(own, GUIDE)));
      expect(new Set(found.map((name) => name.replace('metadef_admin', 'add_metadef_namespace')))).toEqual(allowed);
    });
  });
});

test('"quarry glance-policy" prints the guide\'s policy if there are no overrides, and ignores its own file', async () => {
  const { out } = await runInProcess(['glance-policy', withQuarry('# only comments\n', 'default: "!"')]);
  expect(parse(out)).toEqual(parse(GUIDE));
});

test.for<[string, Record<string, string | Uint8Array>, RegExp]>([
  ['an old policy.json', { 'policy.json': '{\n\t"delete_image": ""\n}' }, /^error: .* does not deny delete_image to/],
  ['a later file', { 'policy.d/site': 'default: ""' }, /^error: .* add_image, modify_image, delete_image/],
  ['CRLF and a byte order mark', { 'policy.yaml': '\uFEFFdeactivate: "@"\r\n' }, /^error: .* deny deactivate to/],
  [
    'the files that glance-api.conf names',
    {
      'glance-api.conf': '[oslo_policy]\r\npolicy_file = /etc/glance/own.yaml\r\n#policy_dirs = none\r\n',
      'own.yaml': 'add_member: ""',
    },
    /^error: .* deny add_member to/,
  ],
  ['a rule that it cannot decide', { 'policy.yaml': 'delete_image: user_id:42' }, /^error: .* deny delete_image to/],
  ['a rule that is replaced', { 'policy.yaml': 'download_image: role:admin' }, /^warning: .* download_image, so/m],
  [
    'allowed_upload_formats',
    { 'glance-api.conf': '[image_format]\nallowed_upload_formats = raw\n' },
    /^error: .* staged image/m,
  ],
  ['invalid YAML', { 'policy.yaml': 'a: b\nc: d: e' }, /^warning: cannot check .*policy.yaml: line 2 is not valid/],
  ['an invalid rule', { 'policy.yaml': 'delete_image: (role:a' }, /^warning: cannot check .* not a valid rule/],
  ['a disk image', { 'policy.d/disk': new Uint8Array(2 ** 23) }, /^warning: cannot check .*disk: .* limit/],
  ["another cloud's files", { 'policy.d/quarry.yaml': '' }, /^warning: cannot check .* no policy for the role/],
])('doctor reports %s', ([, files, expected]) => {
  expect(doctor(directoryWith({ 'policy.d/quarry.yaml': GUIDE, ...files })).join('\n')).toMatch(expected);
});

test('doctor reports a policy that ties uploads to modify_image only if that rule is overridden', () => {
  const tied = stringify({
    ...(parse(GUIDE) as object),
    default: 'role:admin or user_id:None or not (role:quarry or project_id:None)',
    upload_image: '(role:quarry and rule:quarry_upload_conflicts) or rule:modify_image',
  });
  expect(doctor(withQuarry('', tied))).toEqual([expect.stringMatching(/^ok/)]);
  expect(doctor(withQuarry('modify_image: role:admin', tied))[1]).toMatch(/^warning: .* modify_image, so/);
});
