// Answers Zensical's search dialog from search.js, in place of Zensical's search worker, the only worker on the site.
// A page that is opened from a folder could not start that worker. zensical.yml explains this file's name.
{
  const SETUP = 0, READY = 1, QUERY = 2, RESULT = 3;
  const SHOWN_RESULTS = 30;

  window.Worker = class {
    #sections = [];
    #index = null;

    postMessage({ type, data }) {
      if (type === SETUP) {
        this.#sections = data.items;
        this.#reply({ type: READY });
      } else if (type === QUERY) {
        const items = data.input ? this.#search(data.input) : [];
        this.#reply({ type: RESULT, data: { items, pagination: { total: items.length } } });
      }
    }

    terminate() {}

    #reply(message) {
      setTimeout(() => this.onmessage?.({ data: message }));
    }

    #search(query) {
      this.#index ??= new SearchIndex(this.#sections);  // only now, because most visits to a page have no search
      const terms = this.#index.termsOfQuery(query);
      return this.#index.search(terms).slice(0, SHOWN_RESULTS).map((id) => ({
        id,
        matches: ["title", "text"].map((field) => {
          const ranges = SearchIndex.occurrences(terms, this.#sections[id][field])
            .map(({ start, end }) => ({ start, end, value: end - start }));
          return { field, value: { highlight: { ranges } } };
        }),
      }));
    }
  };
}
