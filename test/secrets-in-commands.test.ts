// Any local user can read a process's arguments, and shells save them in their history.
import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import { openRepository } from '../tools/site/links.ts';

const SECRET = String.raw`[\w-]*(?:password|secret|token)`;
const PATTERNS = [
  // An option with a value, unlike --password-prompt and --token-file.
  String.raw`(?<![\w-])--${SECRET}(?:=| +|", *"?|, +)(?![-\s])\S`,
  // A header or user for curl.
  String.raw`(?:-H|--header)[ =]*["']?(?:${SECRET}|authorization):`,
  String.raw`\bcurl\b.* (?:-u|--user)[ =]*\S+:\S`,
  // An assignment that is an argument, as for ansible-playbook, podman, kubectl and env.
  String.raw`(?:\s-e|--extra-vars|--env|--set|--from-literal|\benv|\bsudo)[ =]+["'{]*(?:\S+=\S+ +)*[\w.]*${SECRET}["']?[=:]`,
  // A password in a URL.
  String.raw`://[^\s/:]+:[^\s/@]+@`,
  // A literal or interpolated secret after a command.
  String.raw`\b(?:quarry|echo|printf|openstack|curl)\b[^\n\`]* ["']?(?:qjoin1_|\$\{?${SECRET}\b|\{\{ *${SECRET}\b)`,
].map((pattern) => new RegExp(pattern, 'i'));

/** Returns the lines of `text` that pass a secret as an argument. */
function exposuresIn(text: string): string[] {
  const lines = text.replaceAll(/\\\n\s*/g, '').split('\n');
  return lines.filter((line) => PATTERNS.some((pattern) => pattern.test(line)));
}

test.for([
  'openstack user create quarry --password "$password"',
  'openstack --os-password=hunter2 image list',
  'openstack application credential create quarry \\\n  --secret hunter2',
  'curl -H "X-Auth-Token: $TOKEN" https://controller:9292/v2/images',
  "curl --header 'Authorization: Bearer abc' http://127.0.0.1:9748",
  'curl -s -u admin:hunter2 https://controller',
  'curl https://admin:hunter2@controller',
  'ansible-playbook site.yml -e quarry_join_token=abc',
  'podman run --env QUARRY_JOIN_TOKEN=abc quarry',
  'kubectl create secret generic quarry-join --from-literal token=abc',
  'quarry join qjoin1_abc',
  'echo "$TOKEN" | quarry join --token-file -',
  'argv: [quarry, join, "{{ quarry_join_token }}"]',
])('recognizes the secret in: %s', (command) => {
  expect(exposuresIn(command)).toHaveLength(1);
});

test('no command in the manual or in deploy/ has a password, secret or token among its arguments', () => {
  const { files, read } = openRepository(resolve(import.meta.dirname, '..'));
  const checked = files.filter((file) => /^(README[.]md|docs\/.*[.]md|deploy\/(?!.*\/tests\/).*)$/.test(file));
  expect(checked).toEqual(expect.arrayContaining(['docs/install.md', 'deploy/ansible/roles/quarry/tasks/join.yml']));
  expect(checked.flatMap((file) => exposuresIn(read(file)).map((line) => `${file}: ${line}`))).toEqual([]);
});
