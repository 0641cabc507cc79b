// The application's own entity in the README's recipe.
import { Column, Entity, PrimaryColumn } from "typeorm";

@Entity("orders")
export class Order {
  @PrimaryColumn() id!: string;
  @Column() state!: string;
}
