-- Tables in the shape of four well-known sample databases, with generated rows.
SELECT setseed(0.5);
CREATE FUNCTION pick(VARIADIC choices text[]) RETURNS text
  RETURN choices[1 + floor(random() * cardinality(choices))::int];
CREATE FUNCTION up_to(most int) RETURNS int RETURN 1 + floor(random() * most)::int;
CREATE FUNCTION maybe(value anyelement) RETURNS anyelement LANGUAGE sql
  AS 'SELECT CASE WHEN random() < 0.75 THEN value END';
CREATE FUNCTION moment() RETURNS timestamp RETURN timestamp '2024-01-01' + up_to(200 * 86400) * interval '1 s';
CREATE FUNCTION given_name() RETURNS text
  RETURN pick('Mary', 'Émile', 'anna', 'Zoë', 'Bjørn', 'Jean-Luc', 'Jean Paul', 'Li', 'Eve', 'MARK');
CREATE FUNCTION family_name() RETURNS text
  RETURN pick('Smith', 'de Vries', 'O''Brien', 'Öztürk', 'Olsen', 'Müller', 'MacDonald', 'Mace', 'Zhang', 'Diaz');

-- Pagila: a video rental store
CREATE TYPE mpaa_rating AS ENUM ('G', 'PG', 'PG-13', 'R', 'NC-17');
CREATE DOMAIN year AS integer CHECK (VALUE BETWEEN 1901 AND 2155);
CREATE TABLE actor (actor_id serial PRIMARY KEY, first_name text NOT NULL, last_name text NOT NULL);
CREATE TABLE category (category_id serial PRIMARY KEY, name text NOT NULL);
CREATE TABLE film (
  film_id serial PRIMARY KEY, title text NOT NULL, description text, release_year year,
  rental_duration smallint NOT NULL, rental_rate numeric(4,2) NOT NULL, length smallint,
  replacement_cost numeric(5,2) NOT NULL, rating mpaa_rating, special_features text[]);
CREATE TABLE film_actor (actor_id int, film_id int, PRIMARY KEY (actor_id, film_id));
CREATE TABLE film_category (film_id int, category_id int, PRIMARY KEY (film_id, category_id));
CREATE TABLE customer (
  customer_id serial PRIMARY KEY, store_id int NOT NULL, first_name text NOT NULL, last_name text NOT NULL,
  email text, activebool boolean NOT NULL, create_date date NOT NULL);
CREATE TABLE inventory (inventory_id serial PRIMARY KEY, film_id int NOT NULL, store_id int NOT NULL);
CREATE TABLE rental (
  rental_id serial PRIMARY KEY, rental_date timestamptz NOT NULL, inventory_id int NOT NULL,
  customer_id int NOT NULL, return_date timestamptz, staff_id int NOT NULL);
CREATE TABLE payment (
  payment_id serial PRIMARY KEY, customer_id int NOT NULL, staff_id int NOT NULL, rental_id int NOT NULL,
  amount numeric(5,2) NOT NULL, payment_date timestamptz NOT NULL);

INSERT INTO actor SELECT n, given_name(), family_name() FROM generate_series(1, 15) n;
INSERT INTO category (name) VALUES ('Action'), ('Comedy'), ('Sci-Fi'), ('anime'), ('Drama');
INSERT INTO film SELECT n, pick('ACADEMY', 'Ace', 'the', 'Éclair', 'Zorro') || ' ' || pick('Dinosaur', 'GOLD', 'egg') || ' ' || n,
  maybe(pick('An Epic Drama of a Cat', 'A drama about a Shark', 'A Boring Saga')), 2000 + up_to(20), 2 + up_to(5),
  pick('0.99', '2.99', '4.99')::numeric, maybe(45 + up_to(140)), 8.99 + up_to(20),
  maybe(pick('G', 'PG', 'PG-13', 'R', 'NC-17'))::mpaa_rating,
  maybe(pick('{Trailers}', '{Trailers,"Deleted Scenes"}', '{Commentaries}', '{}'))::text[]
  FROM generate_series(1, 30) n;
INSERT INTO film_actor SELECT DISTINCT up_to(15), up_to(30) FROM generate_series(1, 60);
INSERT INTO film_category SELECT n, up_to(5) FROM generate_series(1, 30) n;
INSERT INTO customer SELECT n, up_to(2), given_name(), family_name(),
  maybe('User' || n || '@' || pick('example.org', 'Example.com', 'mail.example')), random() < 0.8, moment()
  FROM generate_series(1, 20) n;
INSERT INTO inventory SELECT n, up_to(26), up_to(2) FROM generate_series(1, 40) n;
INSERT INTO rental SELECT n, at, up_to(40), up_to(17), maybe(at + up_to(9 * 1440) * interval '1 min'), up_to(2)
  FROM (SELECT n, moment() AS at FROM generate_series(1, 80) n) moments;
INSERT INTO payment SELECT rental_id, customer_id, staff_id, rental_id, up_to(10) - 0.01, rental_date + interval '1 h'
  FROM rental WHERE random() < 0.9;

-- Chinook: a music store
CREATE TABLE artist (artist_id int PRIMARY KEY, name varchar(120));
CREATE TABLE album (album_id int PRIMARY KEY, title varchar(160) NOT NULL, artist_id int NOT NULL);
CREATE TABLE genre (genre_id int PRIMARY KEY, name varchar(120));
CREATE TABLE track (
  track_id int PRIMARY KEY, name varchar(200) NOT NULL, album_id int, genre_id int, composer varchar(220),
  milliseconds int NOT NULL, bytes int, unit_price numeric(10,2) NOT NULL);
CREATE TABLE invoice (
  invoice_id int PRIMARY KEY, customer_id int NOT NULL, invoice_date timestamp NOT NULL,
  billing_city varchar(40), billing_country varchar(40), total numeric(10,2) NOT NULL);
CREATE TABLE invoice_line (
  invoice_line_id int PRIMARY KEY, invoice_id int NOT NULL, track_id int NOT NULL,
  unit_price numeric(10,2) NOT NULL, quantity int NOT NULL);

INSERT INTO artist SELECT n, given_name() || ' ' || family_name() FROM generate_series(1, 10) n;
INSERT INTO album SELECT n, pick('Live', 'Greatest Hits', 'unplugged') || ' ' || n, up_to(7) FROM generate_series(1, 12) n;
INSERT INTO genre VALUES (1, 'Rock'), (2, 'Jazz'), (3, 'R&B/Soul'), (4, 'Rock And Roll');
INSERT INTO track SELECT n, pick('Love Me', 'Glove', 'Só', '1979', 'the End') || ' ' || n, maybe(up_to(12)), up_to(4),
  maybe(family_name()), 60000 + up_to(400000), up_to(9000000), pick('0.99', '1.99')::numeric FROM generate_series(1, 50) n;
INSERT INTO invoice SELECT n, up_to(12), moment(), pick('Oslo', 'São Paulo', 'Paris'),
  pick('USA', 'United Kingdom', 'Brazil', 'Norway'), up_to(2000) / 100.0 FROM generate_series(1, 40) n;
INSERT INTO invoice_line SELECT n, up_to(40), up_to(45), pick('0.99', '1.99')::numeric, up_to(3) FROM generate_series(1, 80) n;

-- Northwind: a food wholesaler
CREATE TABLE customers (customer_id char(5) PRIMARY KEY, company_name varchar(40) NOT NULL, country varchar(15), region varchar(15));
CREATE TABLE employees (
  employee_id smallint PRIMARY KEY, last_name varchar(20) NOT NULL, first_name varchar(10) NOT NULL,
  birth_date date, hire_date date, reports_to smallint);
CREATE TABLE products (
  product_id smallint PRIMARY KEY, product_name varchar(40) NOT NULL, category_id smallint, unit_price real,
  units_in_stock smallint, units_on_order smallint, reorder_level smallint, discontinued int NOT NULL);
CREATE TABLE orders (
  order_id smallint PRIMARY KEY, customer_id char(5), employee_id smallint, order_date date, required_date date,
  shipped_date date, freight real, ship_country varchar(15));
CREATE TABLE order_details (
  order_id smallint, product_id smallint, unit_price real NOT NULL, quantity smallint NOT NULL, discount real NOT NULL,
  PRIMARY KEY (order_id, product_id));

INSERT INTO customers SELECT 'CU' || 100 + n, family_name() || ' & Co ' || n, pick('Germany', 'UK', 'USA', 'Mexico'),
  maybe(pick('WA', 'SP')) FROM generate_series(1, 14) n;
INSERT INTO employees SELECT n, family_name(), given_name(), date '1960-01-01' + up_to(12000), date '2010-01-01' + up_to(4000),
  nullif(n / 2, 0) FROM generate_series(1, 8) n;
INSERT INTO products SELECT n, pick('Chai', 'Côte de Blaye', 'tofu') || ' ' || n, up_to(4), up_to(5000) / 100.0,
  up_to(40) - 1, up_to(3) * 10 - 10, up_to(5) * 5, (random() < 0.2)::int FROM generate_series(1, 20) n;
INSERT INTO orders SELECT n, 'CU' || 100 + up_to(11), up_to(8), day, day + 14, maybe(day + up_to(20)), up_to(20000) / 100.0,
  pick('Germany', 'UK', 'USA', 'Mexico') FROM (SELECT n, moment()::date AS day FROM generate_series(1, 40) n) days;
INSERT INTO order_details SELECT up_to(40), up_to(20), up_to(5000) / 100.0, up_to(30), pick('0', '0.05', '0.15')::real
  FROM generate_series(1, 80) ON CONFLICT DO NOTHING;

-- Stack Exchange: questions and answers
CREATE TABLE users (
  id bigserial PRIMARY KEY, display_name text NOT NULL, reputation int NOT NULL, location text,
  creation_date timestamptz NOT NULL, last_access_date timestamptz, settings jsonb NOT NULL);
CREATE TABLE posts (
  id bigserial PRIMARY KEY, post_type_id smallint NOT NULL, parent_id bigint, owner_user_id bigint, score int NOT NULL,
  view_count int, title text, tags text[], creation_date timestamptz NOT NULL, closed_date timestamptz);
CREATE TABLE votes (
  id bigserial PRIMARY KEY, post_id bigint NOT NULL, vote_type_id smallint NOT NULL, creation_date timestamptz NOT NULL);

INSERT INTO users SELECT n, given_name() || n, up_to(3000), maybe(pick('Berlin, Germany', ' london ', '')), moment(),
  maybe(now() - up_to(60) * interval '1 day' + interval '12 h'),
  pick('{"theme": "dark", "digest": {"days": 7}}', '{"theme": "light", "beta": true}', '{}')::jsonb FROM generate_series(1, 20) n;
INSERT INTO posts SELECT n, 1, NULL, maybe(up_to(20)), up_to(30) - 5, up_to(5000), pick('How to join?', 'Why is SQL slow', 'NULL in Python'),
  pick('{sql,postgresql}', '{python}', '{python,sql,c++}')::text[], moment(), CASE WHEN random() < 0.2 THEN moment() END
  FROM generate_series(1, 25) n;
INSERT INTO posts SELECT n, 2, up_to(20), up_to(20), up_to(30) - 5, NULL, NULL, NULL, moment() + interval '200 days', NULL
  FROM generate_series(26, 60) n;
INSERT INTO votes SELECT n, up_to(60), pick('2', '2', '3')::smallint, moment() FROM generate_series(1, 80) n;
