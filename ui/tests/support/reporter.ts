import type { FullResult, Reporter, TestCase, TestError, TestResult } from "@playwright/test/reporter";

/** Reports results in the format of `cargo test`, so that `cargo xtask test` can count them. */
export default class CargoReporter implements Reporter {
  private passed = 0;
  private failed = 0;

  onStdOut(chunk: string | Buffer) {
    process.stdout.write(chunk);
  }

  onError({ location, stack, message }: TestError) {
    if (location) console.error(`failed at ${location.file}:${location.line}:`);
    console.error(stack ?? message);
  }

  onTestEnd(test: TestCase, { status, errors }: TestResult) {
    if (status === "passed") this.passed++;
    else this.failed++;
    console.log(`test ui::${test.title} ... ${status === "passed" ? "ok" : "FAILED"}`);
    errors.forEach(this.onError);
  }

  onEnd({ status, duration }: FullResult) {
    const counts = `${this.passed} passed; ${this.failed} failed`;
    console.log(
      `test result: ${status === "passed" ? "ok" : "FAILED"}. ${counts}; finished in ${Math.round(duration / 1000)}s`,
    );
  }
}
