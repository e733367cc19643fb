/**
 * Wraps an object so that `onPoint` is awaited before and after each asynchronous call, which covers every point at
 * which a process could be stopped or killed. Stages opened by a wrapped cache are wrapped too.
 */
export function interruptible<T extends object>(target: T, onPoint: () => Promise<void>): T {
  return new Proxy(target, {
    get(object, name) {
      const member: unknown = Reflect.get(object, name);
      if (typeof member !== 'function') return member;
      return (...parameters: unknown[]): unknown => {
        if (SYNCHRONOUS.has(name)) return member.apply(object, parameters);
        return around(() => member.apply(object, parameters), onPoint);
      };
    },
  });
}

const SYNCHRONOUS: ReadonlySet<string | symbol> = new Set([
  'present',
  'readable',
  'access',
  'inventory',
  'reference',
  'usage',
  'onPresent',
  'onAbsent',
]);

async function around(call: () => unknown, onPoint: () => Promise<void>): Promise<unknown> {
  await onPoint();
  const result = await call();
  await onPoint();
  return typeof result === 'object' && result !== null && 'append' in result ? interruptible(result, onPoint) : result;
}
