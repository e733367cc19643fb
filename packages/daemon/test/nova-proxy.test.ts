import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { findProxyVariable } from '../src/common/nova-proxy.ts';

/** Prints the proxy that requests would use for each URL and environment. It connects to nothing. */
const SELECT_PROXIES = `
import json, os, sys, requests
def select(url, environment):
    os.environ.clear()
    os.environ.update(environment)
    settings = requests.Session().merge_environment_settings(url, {}, None, None, None)
    return requests.utils.select_proxy(url, settings['proxies'])
print(json.dumps([select(*case) for case in json.load(sys.stdin)]))
`;

const URLS = ['http://127.0.0.1:9292', 'http://localhost:9292', 'http://[::1]:9292', 'https://c1.example.org:9443'];
const EXCEPTIONS = [
  ['', '*', ' *', 'controller,*', 'localhost', 'LOCALHOST', 'host', 'localhost:9292', 'localhost:80', '::1', '[::1]'],
  ['127.0.0.1', 'controller, 127.0.0.1 ,', 'controller 127.0.0.1', 'controller;127.0.0.1', '"127.0.0.1"', '.0.0.1'],
  ['127.0.0.1:9292', 'http://127.0.0.1', '127.*', '127.0.0.', '27.0.0.1', '127.0.0.11', '.', '::1/128'],
  ['127.0.0.0/8', '127.0.0.9/24', '127.0.0.1/32', '127.0.0.1/33', '127/8', '127.0/8', '10.0.0.0/8', '0.0.0.0/0'],
  ['.example.org', 'example.org', '*.example.org', '.c1.example.org', 'EXAMPLE.org'],
].flat();
const ENVIRONMENTS: readonly Readonly<Record<string, string>>[] = [
  ...EXCEPTIONS.map((no_proxy) => ({ http_proxy: 'a', https_proxy: 'b', no_proxy })),
  ...EXCEPTIONS.map((NO_PROXY) => ({ ALL_PROXY: 'a', NO_PROXY })),
  {},
  { https_proxy: 'a' },
  { Http_Proxy: 'a', all_proxy: 'b' },
  { http_proxy: 'a', HTTP_PROXY: 'b' },
  { http_proxy: '', HTTP_PROXY: 'b' },
  { http_proxy: 'a', HTTP_PROXY: '' },
  { http_proxy: 'a', no_proxy: 'controller', NO_PROXY: '127.0.0.1' },
  { http_proxy: 'a', no_proxy: '', NO_PROXY: '127.0.0.1' },
  { http_proxy: 'a', no_proxy: '', NO_PROXY: '*' },
  { http_proxy: 'a', No_Proxy: '127.0.0.1' },
];

describeWith(['python3-nova'], "Python's requests", () => {
  test('selects the same proxy as Quarry predicts', () => {
    const cases = URLS.flatMap((url) => ENVIRONMENTS.map((environment) => [url, environment] as const));
    const input = JSON.stringify(cases);
    const selected = JSON.parse(execFileSync('/usr/bin/python3', ['-B', '-c', SELECT_PROXIES], { input }).toString());
    for (const [index, [url, environment]] of cases.entries()) {
      const predicted = environment[findProxyVariable(environment, new URL(url)) ?? ''] ?? null;
      expect.soft(predicted, JSON.stringify([url, environment])).toBe(selected[index]);
    }
  });
});
