// Two changes to Zensical's search worker, which is the only worker on the site. tests/docs/test_site.py checks both.
{
  const SETUP = 0, QUERY = 2, RESULT = 3;
  const wordsOf = (text) => text.toLowerCase().match(/\w+/g) ?? [];

  window.Worker = class extends Worker {
    #sections = [];
    #query = [];

    // A page that is opened from a folder may not start a worker from a file, but may start one from a blob.
    constructor() {
      super(URL.createObjectURL(new Blob([SEARCH_WORKER_SOURCE], { type: "text/javascript" })));
      this.addEventListener("message", ({ data: message }) => {
        if (message.type === RESULT) message.data.items.sort((a, b) => this.#rank(a) - this.#rank(b));
      });
    }

    postMessage(message) {
      if (message.type === SETUP) this.#sections = message.data.items;
      if (message.type === QUERY) this.#query = wordsOf(message.data.input);
      super.postMessage(message);
    }

    // Zensical ranks all headings alike, and many pages have a section such as "Permissions". Within each batch of
    // results, pages whose title has the query come first, and of those the page that is highest in the navigation.
    #rank(result) {
      const { level, title, path } = this.#sections[result.id];
      const titleWords = wordsOf(title);
      const hasQuery = this.#query.every((word) => titleWords.some((titleWord) => titleWord.startsWith(word)));
      return level === 1 && hasQuery ? path.length : Number.MAX_SAFE_INTEGER;
    }
  };
}
