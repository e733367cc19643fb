import { glancePackages } from '../glance/describe-with-glance.ts';
import { describeWith } from '../setup/describe-with.ts';

/** Defines a suite that runs against real OpenStack services and Nova's own code. */
export function describeWithOpenStack(title: string, suite: () => void): void {
  describeWith([...glancePackages, 'keystone', 'python3-nova', 'python3-pip', 'python3-wheel'], title, suite);
}
