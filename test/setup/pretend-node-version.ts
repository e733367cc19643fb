/** Returns a Node.js option that makes the process report another version, so that no test installs a second Node.js. */
export function pretendNodeVersion(version: string): string {
  const script = `Object.defineProperty(process.versions, 'node', { value: '${version}' })`;
  return `--import=data:text/javascript,${encodeURIComponent(script)}`;
}
